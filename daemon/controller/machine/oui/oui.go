// Package oui finds the vendors of MACs in the system's copy of the IEEE registry, which would add a megabyte to the
// program. It keeps the results, but not the registry.
package oui

import (
	"bufio"
	"encoding/csv"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode"

	"nodenet/internal/base/filestamp"
)

// source is a file with assignments. Its read function passes each prefix in hexadecimal digits with its name.
type source struct {
	path string
	read func(r io.Reader, found func(prefix, name string)) error
}

// sources are all read, since each may be the newest. For one prefix, the first counts.
var sources = []source{
	{"usr/share/ieee-data/oui.csv", readCSV},
	{"usr/share/ieee-data/mam.csv", readCSV},
	{"usr/share/ieee-data/oui36.csv", readCSV},
	{"usr/share/ieee-data/iab.csv", readCSV},
	{"usr/share/hwdata/oui.txt", readText},
	{"usr/lib/udev/hwdb.d/20-OUI.hwdb", readHWDB},
	{"lib/udev/hwdb.d/20-OUI.hwdb", readHWDB},
}

// prefixLengths are those of MA-S, MA-M and MA-L in hexadecimal digits.
var prefixLengths = []int{9, 7, 6}

const (
	maxCached = 1 << 16
	maxName   = 100 // characters
)

var system = registry{root: "/"}

// Vendors returns the vendors by the given MACs. It omits a MAC that is locally administered or in no list, and all of
// them on a host without a list. It is safe for concurrent use. MACs that it has not seen cost one pass over the lists.
func Vendors(macs []string) map[string]string { return system.vendors(macs) }

// registry has the lists below a directory.
type registry struct {
	root string

	mu      sync.Mutex
	version string            // of the files that the cache is from
	cache   map[string]string // by the longest prefix; empty: no vendor
}

func (r *registry) vendors(macs []string) map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	files, version := r.files()
	if version != r.version || r.cache == nil || len(r.cache) > maxCached {
		r.version = version
		r.cache = map[string]string{}
	}
	keys := map[string]string{}
	var unknown []string
	for _, mac := range macs {
		key, ok := keyOf(mac)
		if !ok {
			continue
		}
		keys[mac] = key
		if _, cached := r.cache[key]; !cached {
			unknown = append(unknown, key)
		}
	}
	if len(unknown) > 0 {
		r.lookUp(files, unknown)
	}
	out := map[string]string{}
	for mac, key := range keys {
		if name := r.cache[key]; name != "" {
			out[mac] = name
		}
	}
	return out
}

// files returns the lists that exist, and a text that changes when one is installed or replaced.
func (r *registry) files() (files []source, version string) {
	var last os.FileInfo
	for _, s := range sources {
		s.path = filepath.Join(r.root, s.path)
		info, err := os.Stat(s.path)
		if err != nil || !info.Mode().IsRegular() || os.SameFile(last, info) { // /lib is often /usr/lib
			continue
		}
		last = info
		files = append(files, s)
		version += fmt.Sprintln(s.path, filestamp.From(info))
	}
	return files, version
}

// keyOf returns the longest prefix that the IEEE may have assigned. False: it assigns no such MAC.
func keyOf(mac string) (string, bool) {
	const multicastOrLocal = 0b11
	b, err := net.ParseMAC(mac)
	if err != nil || len(b) != 6 || b[0]&multicastOrLocal != 0 {
		return "", false
	}
	return strings.ToUpper(hex.EncodeToString(b))[:prefixLengths[0]], true
}

// lookUp adds keys to the cache.
func (r *registry) lookUp(files []source, keys []string) {
	names := map[string]string{}
	for _, key := range keys {
		for _, n := range prefixLengths {
			names[key[:n]] = ""
		}
	}
	for _, s := range files {
		err := s.each(func(prefix, name string) {
			if known, wanted := names[prefix]; wanted && known == "" {
				names[prefix] = clean(name)
			}
		})
		if err != nil {
			r.version = "" // the next call tries again
		}
	}
	for _, key := range keys {
		name := ""
		for _, n := range prefixLengths {
			if name = names[key[:n]]; name != "" {
				break
			}
		}
		if name == "IEEE Registration Authority" || name == "Private" { // a block of many vendors, or an unlisted one
			name = ""
		}
		r.cache[key] = name
	}
}

func (s source) each(found func(prefix, name string)) error {
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	return errors.Join(s.read(f, found), f.Close())
}

// clean makes a name one line of visible characters.
func clean(name string) string {
	visible := strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) {
			return ' '
		}
		if !unicode.IsGraphic(r) || r == unicode.ReplacementChar {
			return -1
		}
		return r
	}, name)
	runes := []rune(strings.Join(strings.Fields(visible), " "))
	return string(runes[:min(len(runes), maxName)])
}

// readCSV reads lines such as "MA-L,00D0EF,IGT,ADDRESS".
func readCSV(r io.Reader, found func(prefix, name string)) error {
	rows := csv.NewReader(r)
	rows.FieldsPerRecord = -1
	rows.LazyQuotes = true
	rows.ReuseRecord = true
	for {
		row, err := rows.Read()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(row) >= 3 {
			found(row[1], row[2])
		}
	}
}

// readText reads lines such as "00-D0-EF   (hex)  IGT".
func readText(r io.Reader, found func(prefix, name string)) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		if prefix, name, ok := strings.Cut(lines.Text(), "(hex)"); ok {
			found(strings.ReplaceAll(strings.TrimSpace(prefix), "-", ""), name)
		}
	}
	return lines.Err()
}

// readHWDB reads pairs of lines such as "OUI:00D0EF*" and " ID_OUI_FROM_DATABASE=IGT".
func readHWDB(r io.Reader, found func(prefix, name string)) error {
	lines := bufio.NewScanner(r)
	prefix := ""
	for lines.Scan() {
		line := lines.Text()
		if match, ok := strings.CutPrefix(line, "OUI:"); ok {
			prefix = strings.TrimSuffix(match, "*")
		} else if name, ok := strings.CutPrefix(line, " ID_OUI_FROM_DATABASE="); ok {
			found(prefix, name)
		}
	}
	return lines.Err()
}
