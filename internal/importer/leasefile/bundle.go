package leasefile

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/config/usertext"
	"nodenet/internal/importer/sheet"
)

// bundle has the files of one Pi-hole, from a directory or a Teleporter archive. The keys are paths relative to
// /etc/pihole or /etc.
type bundle map[string]*file

const bundled patterns = `pihole.toml setupVars.conf pihole-FTL.conf dhcp.leases custom.list adlists.list gravity.db
	*.json hosts hosts/* dnsmasq.d/* AdGuardHome.yaml ` + domainFileNames

// Pi-hole's Compose file calls its volumes etc-pihole and etc-dnsmasq.d.
var bundlePrefix = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^\.?\.?/?(etc[/-])?(pihole/)?`)
})

// bundleKey returns the key for a path, and whether a bundle needs that file. Like dnsmasq, it leaves out backups.
func bundleKey(name string) (string, bool) {
	key := bundlePrefix().ReplaceAllString(name, "")
	return key, bundled.match(key) && !patterns(".* *~ #*# *.dpkg-* README").match(path.Base(name))
}

// directory reads /etc/pihole, a copy of it, or an unpacked archive.
func (r *reader) directory(dir string) error {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	b := bundle{}
	add := func(name string) {
		path := filepath.Join(dir, name)
		if key, ok := bundleKey(name); ok && !isDir(path) {
			b[key] = &file{name: path, path: path, bundled: true}
		}
	}
	folders := []string{".", "hosts", "dnsmasq.d", "etc", "etc/pihole", "etc/pihole/hosts", "etc/dnsmasq.d"}
	if prefix, ok := strings.CutSuffix(filepath.Base(abs), "pihole"); ok {
		folders = append(folders, "../"+prefix+"dnsmasq.d")
	}
	if strings.HasSuffix(filepath.ToSlash(abs), "/etc/pihole") && isRegular(filepath.Join(dir, "../hosts")) {
		add("../hosts")
	}
	for _, folder := range folders {
		entries, err := os.ReadDir(filepath.Join(dir, folder))
		if err != nil && isDir(filepath.Join(dir, folder)) {
			return err
		}
		for _, e := range entries {
			add(path.Join(folder, e.Name()))
		}
	}
	return r.bundle(dir, b)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func isRegular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

const (
	zipMagic, gzipMagic, tarMagic = "PK\x03\x04", "\x1f\x8b", "ustar"
	tarMagicAt                    = 257
)

func isArchive(head string) bool {
	return strings.HasPrefix(head, zipMagic) || strings.HasPrefix(head, gzipMagic) ||
		len(head) > tarMagicAt && head[tarMagicAt-1] == 0 && strings.HasPrefix(head[tarMagicAt:], tarMagic)
}

// archive reads a Teleporter archive: ZIP of Pi-hole 6, or tar.gz of Pi-hole 5, which some browsers save as tar.
func (r *reader) archive(f *file, content io.Reader) error {
	b, size := bundle{}, int64(0)
	add := func(name string, info fs.FileInfo, member io.Reader) error {
		key, ok := bundleKey(name)
		if !ok || !info.Mode().IsRegular() {
			return nil
		}
		data, err := usertext.Leases.Raw(member)
		if size += int64(len(data)); size > usertext.Leases.Limit {
			return fmt.Errorf("its files have more than %d bytes", usertext.Leases.Limit)
		}
		b[key] = &file{name: key, content: bytes.NewReader(data), written: info.ModTime(), bundled: true}
		return err
	}
	data, err := usertext.Leases.Raw(content)
	if sheet.IsWorkbook(data) {
		return refuseSheet(f, data)
	}
	if bytes.HasPrefix(data, []byte(zipMagic)) {
		err = walkZIP(data, add)
	} else if err == nil {
		err = walkTar(data, add)
	}
	if err != nil {
		return fmt.Errorf("%s: not a usable Teleporter archive (%w): export it again, or unpack it and name the result",
			f.name, err)
	}
	return r.bundle(f.name, b)
}

func walkZIP(data []byte, visit func(string, fs.FileInfo, io.Reader) error) error {
	z, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return err
	}
	for _, f := range z.File {
		member, err := f.Open()
		if err != nil {
			return err
		}
		if err := errors.Join(visit(f.Name, f.FileInfo(), member), member.Close()); err != nil {
			return err
		}
	}
	return nil
}

func walkTar(data []byte, visit func(string, fs.FileInfo, io.Reader) error) error {
	if z, err := gzip.NewReader(bytes.NewReader(data)); err == nil {
		if data, err = usertext.Leases.Raw(z); err != nil {
			return err
		}
	}
	// The library takes the end of the data for the end of the archive. One more byte makes that an error.
	for t := tar.NewReader(bytes.NewReader(append(data, 1))); ; {
		h, err := t.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := visit(h.Name, h.FileInfo(), t); err != nil {
			return err
		}
	}
}

// bundle reads the files that Pi-hole uses. Those that it generates, or that are left from an upgrade, are not read.
func (r *reader) bundle(name string, b bundle) error {
	keys := slices.Sorted(maps.Keys(b))
	has := func(p patterns) bool { return slices.ContainsFunc(keys, p.match) }
	read := func(p patterns) error {
		for _, key := range keys {
			if p.match(key) && key != "hosts/custom.list" {
				if err := r.read(b[key]); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
		}
		return nil
	}
	settings, dropIns := patterns("pihole.toml hosts/*"), patterns("dnsmasq.d/*")
	switch {
	case has("pihole.toml"):
		r.usesDnsmasqDir = false
	case has("setupVars.conf gravity.db adlist.json " + domainFileNames):
		settings, r.usesDnsmasqDir = "setupVars.conf pihole-FTL.conf custom.list", true
		if !has("setupVars.conf") {
			r.warnf("%s has neither pihole.toml nor setupVars.conf: copy that file too, for the upstreams", name)
		}
	case has("AdGuardHome.yaml leases.json"):
		return adGuardError(name)
	default:
		return fmt.Errorf("%s has no pihole.toml, setupVars.conf or gravity.db: name Pi-hole's directory, a Teleporter "+
			"archive, or single files", name)
	}
	if err := read(settings + " dhcp.leases hosts"); err != nil {
		return err
	}
	switch {
	case r.usesDnsmasqDir && !has(dropIns):
		r.warnf("%s comes without the files of /etc/dnsmasq.d: name them too, for their reservations and records", name)
	case r.usesDnsmasqDir:
		if err := read(dropIns); err != nil {
			return err
		}
	case has(dropIns):
		r.warnf("%s: dnsmasq.d is not read, because misc.etc_dnsmasq_d is off: name its files to import them", name)
	}
	switch {
	case has("gravity.db"):
		return read("gravity.db")
	case has("adlist.json"):
		return r.exportedTables(name, b)
	}
	if has(domainFileNames) { // Pi-hole 4
		return read("adlists.list " + domainFileNames)
	}
	r.warnf("%s has no gravity.db: name that file too, for the lists, allowed and denied domains, and groups", name)
	return read("adlists.list")
}

// exportedTables reads the tables of gravity.db from an archive of Pi-hole 5, which has each as a JSON file, and
// domainlist in four parts.
func (r *reader) exportedTables(name string, b bundle) error {
	g := gravity{}
	parts := []string{"whitelist.exact", "blacklist.exact", "whitelist.regex", "blacklist.regex"} // by domainlist.type
	for i, table := range slices.Concat(parts, gravityTables) {
		f := b[table+".json"]
		if f == nil {
			continue
		}
		var rows []gravityRow
		err := f.open(func(content io.Reader) error {
			t, err := usertext.Leases.Read(content)
			if err != nil {
				return err
			}
			return json.Unmarshal(t.Bytes, &rows)
		})
		if err != nil {
			return fmt.Errorf("%s: %s.json: %w: export the archive again", name, table, err)
		}
		for n := 0; i < len(parts) && n < len(rows); n++ {
			table, rows[n].Type = "domainlist", i
		}
		g[table] = append(g[table], rows...)
	}
	r.gravity("gravity.db", g)
	return nil
}
