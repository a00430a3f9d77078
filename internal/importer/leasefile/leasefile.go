// Package leasefile reads the leases, reservations and DNS settings of dnsmasq, Pi-hole, Kea and ISC dhcpd, and lists
// what cannot be imported. The content of a file tells its format. The formats are those of dnsmasq(8), dhcpd.conf(5),
// dhcpd.leases(5), Kea's reference manual, and Pi-hole's database schema and Teleporter.
package leasefile

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/text/encoding"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

// Stdin is the path that stands for the standard input.
const Stdin = "-"

// Content is what some files have.
type Content struct {
	api.LeaseImport
	Skipped  []api.ImportedSetting // the settings that cannot be imported
	Warnings []string              // about what the files refer to and do not have
}

// file is a file on disk, a member of an archive, or the standard input.
type file struct {
	name    string
	path    string // on disk; empty: it is read from content
	content io.Reader
	written time.Time
	bundled bool          // found in Pi-hole's directory or archive
	partial bool          // one of several lease files of Kea, so it may be empty
	depth   int           // of includes
	kind    usertext.Kind // has the encoding; set when the file is read
	text    string
}

// at names a line of the file.
func (f *file) at(line int) string { return f.name + ":" + strconv.Itoa(line) }

func (f *file) open(use func(io.Reader) error) error {
	if f.path == "" {
		return use(f.content)
	}
	content, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer content.Close()
	info, err := content.Stat()
	if err != nil {
		return err
	}
	f.written = info.ModTime()
	return use(content)
}

// maxIncludes is how deep Kea lets files include one another.
const maxIncludes = 10

// include reads a file that f names. If the files were copied from another machine, it lies beside f.
func (f *file) include(path string) (*file, error) {
	if f.bundled {
		return nil, fmt.Errorf("%s: not a file of Pi-hole, so its includes are not followed: name it by itself", f.name)
	}
	if f.depth >= maxIncludes {
		return nil, fmt.Errorf("%s: includes are nested more than %d deep: does it include itself?", f.name, maxIncludes)
	}
	dir := filepath.Dir(f.name)
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	t, err := f.kind.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		path = filepath.Join(dir, filepath.Base(path))
		t, err = f.kind.ReadFile(path)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s: include: %w: copy that file too", f.name, err)
	case err != nil:
		return nil, fmt.Errorf("%s: include: %w", f.name, err)
	}
	return &file{name: path, text: string(t.Bytes), depth: f.depth + 1, kind: f.kind}, nil
}

// reader collects the entries of several files.
type reader struct {
	Content
	kind       usertext.Kind
	seen       map[string]bool // absolute paths
	understood int             // grows with each entry or setting that is recognized, imported or not

	journal      map[netip.Addr]int  // index in Leases
	shared       map[int][]string    // index in Reservations → all its MACs, if it has several
	macsByName   map[string][]string // of dhcp-host, by hostLabel
	hosts        []*dhcpdHost
	dynamicHosts map[string]*dhcpdHost // the last one of each name

	upstreams   map[string]*spec.DNSUpstream // in Settings, by domain
	lost        []lostUpstream
	ordered     bool            // strict-order
	subtrees    map[string]bool // the sources of the option `address`
	short       []shortName
	domain      string
	expandHosts bool

	usesDnsmasqDir bool   // Pi-hole reads /etc/dnsmasq.d
	looseSettings  string // a configuration of Pi-hole that was named by itself
	hasGravity     bool
}

// Read reads files, directories of Pi-hole and Teleporter archives. It fails at the first line that is malformed,
// and for a file in which it recognizes nothing. e is the encoding of text without a byte-order mark; nil stands for
// UTF-8.
func Read(paths []string, stdin io.Reader, e encoding.Encoding) (Content, error) {
	r := reader{seen: map[string]bool{}, journal: map[netip.Addr]int{}, shared: map[int][]string{},
		dynamicHosts: map[string]*dhcpdHost{}, upstreams: map[string]*spec.DNSUpstream{}, subtrees: map[string]bool{},
		macsByName: map[string][]string{}, kind: usertext.Leases.In(e)}
	for _, path := range paths {
		var err error
		switch current := keaCurrent(path); {
		case path == Stdin:
			err = r.read(&file{name: "standard input", content: stdin, written: time.Now()})
		case isDir(path):
			err = r.directory(path)
		case current != "":
			err = r.keaFiles(current, path)
		case strings.HasSuffix(path, "~") && slices.Contains(paths, strings.TrimSuffix(path, "~")):
			r.warnf("%s is not read: it is an older copy", path) // as dhcpd keeps of its leases
		default:
			err = r.read(&file{name: path, path: path})
		}
		if err != nil {
			return Content{}, err
		}
	}
	r.completeHosts()
	r.completeNames()
	r.completeTargets()
	r.completeUpstreams()
	r.completeGroups()
	r.chooseMACs()
	if r.looseSettings != "" && !r.hasGravity {
		r.skip(r.looseSettings, api.ImportBlocklist, "lists, domains and groups",
			"they are in gravity.db: `nodectl lease import /etc/pihole`")
	}
	return r.Content, nil
}

// read reads a file of any format, once.
func (r *reader) read(f *file) error {
	if abs, err := filepath.Abs(f.path); f.path != "" && err == nil {
		if r.seen[abs] {
			return nil
		}
		r.seen[abs] = true
	}
	return f.open(func(raw io.Reader) error {
		content := bufio.NewReader(raw)
		switch head, err := content.Peek(tarMagicAt + len(tarMagic)); {
		case err != nil && err != io.EOF:
			return fmt.Errorf("read %s: %w", f.name, err)
		case strings.HasPrefix(string(head), sqliteMagic) || filepath.Base(f.name) == "gravity.db":
			return r.database(f, content)
		case isArchive(string(head)) && !f.bundled:
			return r.archive(f, content)
		}
		data, err := usertext.Leases.Raw(content)
		if err != nil {
			return fmt.Errorf("read %s: %w", f.name, err)
		}
		f.kind = r.kind
		t, err := f.kind.Decode(data)
		if err != nil {
			return cmp.Or(refuseSheet(f, data), fmt.Errorf("read %s: %w", f.name, err))
		}
		f.text = string(t.Bytes)
		err = t.Flaws.Explain(r.text(f))
		if err != nil && !keaEdited().MatchString(f.text) && !strings.HasPrefix(f.text, keaHeader) {
			return cmp.Or(refuseSheet(f, data), err)
		}
		return err
	})
}

const unknownFormat = "neither a lease nor a setting of dnsmasq, Pi-hole, Kea or ISC dhcpd: " +
	"`nodectl lease import --help` lists their files; " + sheetAdvice

// text parses a file, and makes sure that none passes without a word.
func (r *reader) text(f *file) error {
	lines := func() int {
		return len(r.Leases) + len(r.Reservations) + len(r.hosts) + len(r.Settings) + len(r.Skipped)
	}
	understood, before := r.understood, lines()
	switch err := r.parse(f); {
	case err != nil || f.bundled:
		return err
	case r.understood == understood && statementLine().MatchString(f.text):
		return fmt.Errorf("%s has %s", f.name, unknownFormat)
	case lines() == before && !f.partial:
		r.warnf("%s has no leases and no reservations, and no DNS settings that are new", f.name)
	}
	return nil
}

var (
	statementLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^[ \t]*[^#\s]`) })
	jsonStart     = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:\s|(?:#|//).*\n|(?s:/\*.*?\*/))*(?:\{|<\?)`)
	})
	// keaEdited finds the header of Kea's leases in any spelling. The reader for dnsmasq would skip all rows.
	keaEdited = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?im)^[^#\n]*\bvalid[ _-]?lifetime\b`)
	})
	tomlTable = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?m)^\s*\[(?:dns|dhcp|misc)[].]`)
	})
	dhcpdLine = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?im)^[ \t]*[a-z][a-z0-9-]*(?:[ \t][^=#;{\n]*)?(?:\s*\{|;[ \t]*(?:#|$))`)
	})
	// adGuardFile finds leases.json, the older leases.db, and AdGuardHome.yaml.
	adGuardFile = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\s*(?:\{\s*(?:"version":\s*\d+,\s*)?"leases":|\[\s*\{\s*"mac":)|\nschema_version: `)
	})
)

func adGuardError(name string) error {
	return fmt.Errorf("%s: AdGuard Home's files cannot be imported: enter its static leases with `nodectl reserve add`, "+
		"its rewrites with `nodectl name add`, and its lists with `nodectl dns blocklist add`", name)
}

func (r *reader) parse(f *file) error {
	switch {
	case domainFileNames.match(filepath.Base(f.name)):
		r.domainFile(f)
		return nil
	case adGuardFile().MatchString(f.text):
		return adGuardError(f.name)
	case strings.HasPrefix(f.text, keaHeader):
		return r.keaLeases(f)
	case jsonStart().MatchString(f.text):
		return r.keaConfig(f)
	case tomlTable().MatchString(f.text):
		return r.piholeTOML(f)
	case dhcpdLine().MatchString(f.text):
		return r.dhcpd(f, false)
	case variable().MatchString(f.text):
		return r.piholeVariables(f)
	}
	if at := keaEdited().FindStringIndex(f.text); at != nil {
		return fmt.Errorf("%s: leases of Kea, but changed by a spreadsheet or an editor: import the file as Kea wrote it, "+
			"which begins with %q", f.at(1+strings.Count(f.text[:at[0]], "\n")), keaHeader)
	}
	if err := refuseSheet(f, []byte(f.text)); err != nil {
		return err
	}
	return r.dnsmasq(f)
}

func (r *reader) warnf(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}
