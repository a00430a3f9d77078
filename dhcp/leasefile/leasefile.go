// Package leasefile reads the leases and reservations in the files of other DHCP servers: dnsmasq, Pi-hole and Kea.
// The content of a file tells its format. The formats are those of dnsmasq(8) and of Kea's reference manual.
package leasefile

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/config/usertext"
)

// Stdin is the path that stands for the standard input.
const Stdin = "-"

// Content is what some files have.
type Content struct {
	api.LeaseImport
	Warnings []string // about what the files refer to and do not have
}

// file is the text of a file.
type file struct {
	name    string
	text    string
	written time.Time
}

// at names a line of the file.
func (f *file) at(line int) string { return f.name + ":" + strconv.Itoa(line) }

// reader collects the entries of several files.
type reader struct {
	Content
	kea    map[netip.Addr]int // index in Leases; a later row of Kea replaces an earlier one
	shared map[int][]string   // index in Reservations → all its MACs, if it has several
}

const skipIPv6 = "IPv6 is not imported"

// Read reads files. It fails at the first line that it does not understand.
func Read(paths []string, stdin io.Reader) (Content, error) {
	r := reader{kea: map[netip.Addr]int{}, shared: map[int][]string{}}
	for _, path := range withKeaArchives(paths) {
		f, flaws, err := open(path, stdin)
		if err != nil {
			return Content{}, err
		}
		before := len(r.Leases) + len(r.Reservations)
		if err := r.parse(f); err != nil {
			return Content{}, flaws.Explain(err)
		}
		if len(r.Leases)+len(r.Reservations) == before && !strings.HasPrefix(f.text, keaHeader) {
			r.warnf("%s has no leases and no reservations", f.name)
		}
	}
	r.chooseMACs()
	return r.Content, nil
}

func open(path string, stdin io.Reader) (*file, usertext.Flaws, error) {
	if path == Stdin {
		t, err := usertext.Leases.Read(stdin)
		if err != nil {
			err = fmt.Errorf("read standard input: %w", err)
		}
		return &file{name: "standard input", text: string(t.Bytes), written: time.Now()}, t.Flaws, err
	}
	t, err := usertext.Leases.ReadFile(path)
	if err != nil {
		return nil, t.Flaws, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, t.Flaws, err
	}
	return &file{name: path, text: string(t.Bytes), written: info.ModTime()}, t.Flaws, nil
}

var (
	jsonStart = regexp.MustCompile(`^(?:\s|(?:#|//).*\n|(?s:/\*.*?\*/))*\{`)
	// keaEdited finds the header of Kea's leases in any spelling. The reader for dnsmasq would skip all rows.
	keaEdited = regexp.MustCompile(`(?im)^[^#\n]*\bvalid[ _-]?lifetime\b`)
	tomlTable = regexp.MustCompile(`(?m)^\s*\[(?:dns|dhcp|misc)\]`)
)

func (r *reader) parse(f *file) error {
	switch {
	case strings.HasPrefix(f.text, keaHeader):
		return r.keaLeases(f)
	case jsonStart.MatchString(f.text):
		return r.keaConfig(f)
	case tomlTable.MatchString(f.text):
		return r.pihole(f)
	}
	if at := keaEdited.FindStringIndex(f.text); at != nil {
		return fmt.Errorf("%s: leases of Kea, but changed by a spreadsheet or an editor: import the file as Kea wrote it, "+
			"which begins with %q", f.at(1+strings.Count(f.text[:at[0]], "\n")), keaHeader)
	}
	return r.dnsmasq(f)
}

func (r *reader) warnf(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}

// chooseMACs gives an address that is reserved for several MACs to the one that has its lease, or else to the first.
func (r *reader) chooseMACs() {
	for i := range len(r.Reservations) {
		macs, e := r.shared[i], r.Reservations[i]
		if macs == nil {
			continue
		}
		for _, l := range r.Leases {
			if l.Addr == e.Addr && l.Skip == "" && slices.Contains(macs, l.MAC) {
				r.Reservations[i].MAC = l.MAC
			}
		}
		chosen := r.Reservations[i].MAC
		for _, mac := range macs {
			if mac != chosen {
				e.MAC, e.Skip = mac, "an address can be reserved for one MAC only, and "+chosen+" has it"
				r.Reservations = append(r.Reservations, e)
			}
		}
	}
}

var errNotHex = errors.New("not bytes in hexadecimal")

// octets reads bytes in hexadecimal, with or without separators. Between separators a leading zero may be missing.
func octets(s string) ([]byte, error) {
	groups := strings.FieldsFunc(s, func(c rune) bool { return c == ':' || c == ' ' })
	for i, g := range groups {
		if len(g) == 1 {
			groups[i] = "0" + g
		} else if len(g) > 2 && len(groups) > 1 {
			return nil, errNotHex
		}
	}
	b, err := hex.DecodeString(strings.TrimPrefix(strings.Join(groups, ""), "0x"))
	if err != nil {
		return nil, errNotHex
	}
	return b, nil
}

// setMAC gives an entry a hardware address. An entry that is not for Ethernet is skipped.
func setMAC(e *api.ForeignEntry, s string) error {
	b, err := octets(s)
	if err != nil {
		return usertext.NotA("a MAC", s)
	}
	if e.MAC = net.HardwareAddr(b).String(); len(b) != 6 {
		e.Skip = "its hardware address is not one of Ethernet"
	}
	return nil
}

// setClientID gives an entry an identifier that is written in hexadecimal.
func setClientID(e *api.ForeignEntry, s string) error {
	b, err := octets(s)
	if err != nil {
		return usertext.NotA("a client identifier", s)
	}
	if len(b) >= 2 { // a shorter one is none (RFC 2132 §9.14)
		e.ClientID = hex.EncodeToString(b)
	}
	return nil
}

func setAddr(e *api.ForeignEntry, s string) (err error) {
	if e.Addr, err = netip.ParseAddr(s); err != nil {
		return usertext.NotA("an address", s)
	}
	if !e.Addr.Is4() {
		e.Skip = skipIPv6
	}
	return nil
}
