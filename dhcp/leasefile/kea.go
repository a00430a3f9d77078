package leasefile

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

// keaHeader begins a file of Kea's leases, and what `kea-admin lease-dump` writes.
const keaHeader = "address,"

// withKeaArchives puts the older parts of each of Kea's lease files before it, and names each file once. Kea moves
// its leases to FILE.2 every hour, so FILE alone has only the latest ones.
func withKeaArchives(paths []string) (all []string) {
	for _, path := range paths {
		current := path
		for _, suffix := range []string{".1", ".2", ".completed"} {
			current = strings.TrimSuffix(current, ".csv"+suffix)
		}
		if current != path {
			current += ".csv"
		}
		parts := []string{path}
		if strings.HasSuffix(current, ".csv") && slices.Contains(paths, current) {
			parts = keaParts(current)
		}
		for _, p := range parts {
			if !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// keaParts returns the files that Kea would load, in its order.
func keaParts(current string) []string {
	missing := func(path string) bool {
		_, err := os.Stat(path)
		return errors.Is(err, fs.ErrNotExist)
	}
	if !missing(current + ".completed") {
		return []string{current + ".completed", current}
	}
	return append(slices.DeleteFunc([]string{current + ".2", current + ".1"}, missing), current)
}

// keaLeases reads a journal of leases. It is no CSV by RFC 4180: commas are escaped, and quotes mean nothing.
func (r *reader) keaLeases(f *file) error {
	lines := strings.Split(f.text, "\n")
	columns := strings.Split(strings.TrimSpace(lines[0]), ",")
	for _, need := range []string{"valid_lifetime", "expire", "hwaddr"} {
		if !slices.Contains(columns, need) {
			return fmt.Errorf("%s: no column %s, so these are not leases of Kea", f.at(1), need)
		}
	}
	for i, line := range lines {
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, keaHeader) {
			continue
		}
		values := strings.Split(line, ",")
		if len(values) < len(columns) {
			return fmt.Errorf("%s: %d values for %d columns: copy the file again if it was cut off", f.at(i+1),
				len(values), len(columns))
		}
		e, err := keaLease(func(column string) string {
			if at := slices.Index(columns, column); at >= 0 {
				return strings.ReplaceAll(values[at], "&#x2c", ",")
			}
			return ""
		})
		if e.Source = f.at(i + 1); err != nil {
			return fmt.Errorf("%s: %w", e.Source, err)
		}
		if at, again := r.kea[e.Addr]; again {
			r.Leases[at] = e
		} else {
			r.kea[e.Addr], r.Leases = len(r.Leases), append(r.Leases, e)
		}
	}
	return nil
}

func keaLease(value func(column string) string) (e api.ForeignEntry, _ error) {
	e.Hostname = value("hostname")
	if err := setAddr(&e, value("address")); err != nil || e.Skip != "" {
		return e, err
	}
	lifetime, err := strconv.ParseUint(value("valid_lifetime"), 10, 32)
	if err != nil {
		return e, usertext.NotA("a number of seconds", value("valid_lifetime"))
	}
	end, err := strconv.ParseInt(value("expire"), 10, 64)
	if err != nil {
		return e, usertext.NotA("a time", value("expire"))
	}
	if e.Expires = min(spec.Time(end), api.Never); lifetime == math.MaxUint32 {
		e.Expires = api.Never
	}
	err = cmp.Or(setMAC(&e, value("hwaddr")), setClientID(&e, value("client_id")))
	switch state := value("state"); {
	case state == "1":
		e.Skip = "a machine declined the address"
	case lifetime == 0 || state != "0" && state != "":
		e.Skip = "it has ended"
	}
	return e, err
}

// keaScope is a part of Kea's configuration that can have reservations: all of it, a shared network or a subnet.
type keaScope struct {
	Subnet       string     `json:"subnet"`
	Subnets      []keaScope `json:"subnet4"`
	Shared       []keaScope `json:"shared-networks"`
	Reservations []struct {
		Addr     string `json:"ip-address"`
		MAC      string `json:"hw-address"`
		ClientID string `json:"client-id"`
		Hostname string `json:"hostname"`
	} `json:"reservations"`
	Database  json.RawMessage `json:"hosts-database"`
	Databases json.RawMessage `json:"hosts-databases"`
}

// keaConfig reads the reservations of kea-dhcp4.conf.
func (r *reader) keaConfig(f *file) error {
	text, err := plainJSON(f, 0)
	if err != nil {
		return err
	}
	text = lastComma.ReplaceAllString(text, "$1$2")
	var config struct{ Dhcp4 *keaScope }
	if err := json.Unmarshal([]byte(text), &config); err != nil {
		where := f.name
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			where = f.at(1 + strings.Count(text[:max(syntax.Offset-1, 0)], "\n"))
		}
		return fmt.Errorf("%s: not a configuration of Kea: %w", where, err)
	}
	if config.Dhcp4 == nil {
		return fmt.Errorf(`%s: no "Dhcp4" in it: name Kea's kea-dhcp4.conf`, f.name)
	}
	if len(config.Dhcp4.Database)+len(config.Dhcp4.Databases) > len("[]") {
		r.warnf("%s: the reservations in its hosts-database are not imported", f.name)
	}
	return r.keaReservations(f, config.Dhcp4)
}

func (r *reader) keaReservations(f *file, s *keaScope) error {
	for i, k := range s.Reservations {
		e := api.ForeignEntry{Hostname: k.Hostname,
			Source: fmt.Sprintf("%s: %s reservation %d", f.name, cmp.Or(s.Subnet, "global"), i+1)}
		var err error
		switch text, quoted := strings.CutPrefix(k.ClientID, "'"); {
		case k.MAC != "":
			err = setMAC(&e, k.MAC)
		case quoted:
			e.ClientID = hex.EncodeToString([]byte(strings.TrimSuffix(text, "'")))
		default:
			err = setClientID(&e, k.ClientID)
		}
		if e.MAC+e.ClientID == "" {
			e.Skip = "it has neither hw-address nor client-id"
		}
		if k.Addr == "" {
			e.Skip = "it has no IPv4 address"
		} else {
			err = cmp.Or(err, setAddr(&e, k.Addr))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", e.Source, err)
		}
		r.Reservations = append(r.Reservations, e)
	}
	for _, inner := range slices.Concat(s.Subnets, s.Shared) {
		if err := r.keaReservations(f, &inner); err != nil {
			return err
		}
	}
	return nil
}

// Kea's JSON may have three kinds of comments, includes, and a comma after the last value. Both patterns match
// strings too, so that nothing is found inside of one.
const jsonString = `"(?:[^"\\\n]|\\.)*"`

var (
	extension = regexp.MustCompile(jsonString + `|(?:#|//).*|(?s:/\*.*?\*/)|<\?include\s+"[^"]*"\s*\?>`)
	lastComma = regexp.MustCompile(`(` + jsonString + `)|,(\s*[]}])`)
)

// maxIncludes is how deep Kea lets files include one another.
const maxIncludes = 10

// plainJSON returns a file without comments and with the files that it includes. Lines keep their numbers.
func plainJSON(f *file, depth int) (text string, err error) {
	if depth > maxIncludes {
		return "", fmt.Errorf("%s: includes are nested more than %d deep: does it include itself?", f.name, maxIncludes)
	}
	text = extension.ReplaceAllStringFunc(f.text, func(s string) string {
		if s[0] == '"' || err != nil {
			return s
		}
		inner := ""
		if s[0] == '<' {
			inner, err = include(f, strings.Split(s, `"`)[1], depth)
		}
		return strings.ReplaceAll(inner, "\n", " ") + strings.Repeat("\n", strings.Count(s, "\n"))
	})
	return text, err
}

// include reads a file that f names. If the files were copied from another machine, it lies beside f.
func include(f *file, path string, depth int) (string, error) {
	dir := filepath.Dir(f.name)
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	t, err := usertext.Leases.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		path = filepath.Join(dir, filepath.Base(path))
		t, err = usertext.Leases.ReadFile(path)
	}
	if err != nil {
		return "", fmt.Errorf("%s: include: %w: copy that file too", f.name, err)
	}
	return plainJSON(&file{name: path, text: string(t.Bytes)}, depth+1)
}
