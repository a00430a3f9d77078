package leasefile

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

// keaHeader begins a file of Kea's leases, and what `kea-admin lease-dump` writes.
const keaHeader = "address,"

// keaSuffix ends the names of the files that Kea's cleanup keeps beside a lease file.
var keaSuffix = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\.(1|2|completed|output|pid)$`)
})

// keaCurrent returns the lease file of Kea that a path is or belongs to, or "". That file may be missing or empty.
func keaCurrent(path string) string {
	path = filepath.Clean(path)
	for _, current := range []string{path, keaSuffix().ReplaceAllString(path, "")} {
		// The name of a lease file may itself end in .1, as with the address of its server.
		others := slices.DeleteFunc(keaParts(current), func(p string) bool { return p == path })
		if slices.ContainsFunc(others, hasKeaHeader) {
			return current
		}
	}
	return ""
}

func hasKeaHeader(path string) (has bool) {
	if isRegular(path) { // a pipe can be read only once
		err := (&file{path: path}).open(func(content io.Reader) error {
			head, err := io.ReadAll(io.LimitReader(usertext.Leases.UTF8(content), int64(len(keaHeader))))
			has = string(head) == keaHeader
			return err
		})
		return has || err != nil // reading it reports the error
	}
	return false
}

// keaParts returns the files that Kea would load, in its order. It moves its leases to FILE.2 every hour, so FILE
// alone has only the latest ones.
func keaParts(current string) []string {
	parts := []string{current + ".2", current + ".1", current}
	if isRegular(current + ".completed") {
		parts = []string{current + ".completed", current}
	}
	return slices.DeleteFunc(parts, func(path string) bool { return !isRegular(path) })
}

// keaFiles reads all parts of a lease file, whichever was named.
func (r *reader) keaFiles(current, named string) error {
	if _, err := os.Stat(named); err != nil {
		return err
	}
	parts := keaParts(current)
	if !slices.Contains(parts, filepath.Clean(named)) {
		r.warnf("%s is not read: Kea's leases are in %s", named, strings.Join(parts, ", "))
	}
	for i, path := range parts {
		if err := r.read(&file{name: path, path: path, partial: i < len(parts)-1 || len(r.journal) > 0}); err != nil {
			return err
		}
	}
	return nil
}

// keaLeases reads a journal of leases. It is no CSV by RFC 4180: commas are escaped, and quotes mean nothing.
func (r *reader) keaLeases(f *file) error {
	lines := strings.Split(f.text, "\n")
	columns := strings.Split(strings.TrimSpace(lines[0]), ",")
	for _, need := range []string{"valid_lifetime", "expire", "hwaddr"} {
		if !slices.Contains(columns, need) {
			return fmt.Errorf("%s: no column %s, so these are not leases of Kea: %s", f.at(1), need, sheetAdvice)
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
		r.journalLease(e)
	}
	r.understood++
	if !f.partial && len(r.journal) == 0 {
		r.warnf("%s: Kea moves its leases to a file with the ending .2: copy that file too", f.name)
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
		e.Skip = skipDeclined
	case lifetime == 0 || state != "0" && state != "":
		e.Skip = skipEnded
	}
	return e, err
}
