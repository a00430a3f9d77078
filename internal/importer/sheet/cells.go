package sheet

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"nodenet/config/usertext"
	"nodenet/spec"
	"nodenet/spec/word"
)

// set reads a cell that is not empty.
func (r *Row) set(f Field, cell string) (err error) {
	switch f {
	case Name:
		return r.setName(strings.ReplaceAll(cell, "\n", " "))
	case Description:
		return check(spec.Machine{Note: cell})
	case Note:
		r.Note = JoinNotes(r.Note, cell)
		return check(spec.Machine{Note: cell})
	}
	cell = trim(cell)
	if slices.Contains([]string{"-", "–", "—", "n/a"}, strings.ToLower(cell)) {
		return nil
	}
	switch f {
	case ID:
		r.ID, err = word.Label("machine ID", 63)(strings.ToLower(cell))
	case MAC:
		r.MACs, err = parseMACs(cell)
	case Address, Address4, Address6:
		if strings.EqualFold(cell, "DHCP") {
			return nil
		}
		err = r.addUnsorted(cell)
	case StaticAddr:
		r.Addrs, err = parseAddrs(cell)
	case ReservedAddr:
		err = r.setReserved(cell)
	case ReservedFor:
		err = r.setClient(cell)
	case Hostname:
		r.Hostname = cell
		err = check(spec.Machine{Name: cell})
	case Status, IsReserved, IsStatic, IsDHCP:
		err = r.setUse(f, cell)
	default:
		err = r.setFilter(f, cell)
	}
	return err
}

// check validates some fields of a machine.
func check(m spec.Machine) error {
	m.ID = "any"
	m.MACs = []string{"02:00:00:00:00:01"}
	m.Complete()
	return m.Validate()
}

// setName is called twice for NetBox's columns of a device and of a virtual machine.
func (r *Row) setName(name string) error {
	if r.Name != "" && r.Name != name {
		return fmt.Errorf("the row has the name %.40q already: keep one of the two", r.Name)
	}
	r.Name = name
	return check(spec.Machine{Name: name})
}

func (r *Row) setFilter(f Field, cell string) (err error) {
	switch f {
	case Allow:
		r.Allow = items(cell)
	case Block:
		r.Block = items(cell)
	case Bedtime:
		r.Bedtime = strings.FieldsFunc(cell, func(r rune) bool { return r == ';' || r == '\n' })
	case TimeZone:
		r.TimeZone = cell
	default:
		r.CutOff, err = parseYesNo(cell)
		return err
	}
	return check(spec.Machine{Allow: r.Allow, Block: r.Block, Bedtime: r.Bedtime, TimeZone: r.TimeZone})
}

// items splits a cell with several values.
func items(cell string) []string {
	return strings.FieldsFunc(cell, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
}

var (
	// converted matches what a spreadsheet makes of digits: 5.254E+11, 20000000001, 12:34:56, 1/2/2026.
	converted = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?i:[\d.,]+e[+-]\d+|\d+([.,]\d+)?|\d{1,3}(,\d{3})+|` +
			`(\d{1,4}[./-]\d{1,2}[./-]\d{2,4} ?)?(\d+:\d\d(:\d\d([.,]\d+)?)?( [ap]m)?)?)$`)
	})
	// expanded matches what a MAC like 5254001234E2 becomes as a number with twelve digits.
	expanded = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[1-9]\d{9}00$`) })
)

func convertedError(cell, what string) error {
	return fmt.Errorf("%.40q is a number, a date or a time, as a spreadsheet makes of %s: format the column as text, "+
		"and enter it again", cell, what)
}

func parseMACs(cell string) (macs []string, _ error) {
	list := items(cell)
	if pairs := strings.Fields(cell); len(pairs) == 6 && len(cell) == len("00 00 00 00 00 00") {
		list = []string{strings.Join(pairs, ":")}
	}
	for _, s := range list {
		mac, err := word.MAC(s)
		switch {
		case expanded().MatchString(s):
			return nil, fmt.Errorf("%q may be the number that a spreadsheet made of a MAC with an E: write it with colons", s)
		case err != nil && converted().MatchString(cell):
			return nil, convertedError(cell, "a MAC without colons")
		case err != nil:
			return nil, fmt.Errorf("%w: write one like 52:54:00:12:34:56, or nothing", usertext.NotA("a machine's MAC", s))
		case mac == "00:00:00:00:00:00": // a placeholder, which would join unrelated rows
			continue
		}
		macs = append(macs, mac)
	}
	return macs, nil
}

// parseAddrs drops prefix lengths, which NetBox always writes.
func parseAddrs(cell string) (addrs []netip.Addr, _ error) {
	for _, s := range items(cell) {
		a, err := netip.ParseAddr(s)
		if p, notPrefix := netip.ParsePrefix(s); notPrefix == nil {
			a, err = p.Addr(), nil
		}
		switch a = a.Unmap(); {
		case err != nil && converted().MatchString(cell):
			return nil, convertedError(cell, "some addresses")
		case err != nil || a.Zone() != "":
			return nil, fmt.Errorf("%w: write one like 192.168.1.20, without leading zeros", usertext.NotA("an address", s))
		case !a.IsGlobalUnicast() && !a.IsLinkLocalUnicast():
			return nil, fmt.Errorf("no machine on a LAN can have %s: remove it", a)
		}
		addrs = append(addrs, a)
	}
	return addrs, nil
}

// addUnsorted adds each address once. NetBox repeats the primary one in the column of its family.
func (r *Row) addUnsorted(cell string) error {
	addrs, err := parseAddrs(cell)
	if len(addrs) > spec.MaxMachineAddrs {
		return fmt.Errorf("%d addresses: a machine has at most %d", len(addrs), spec.MaxMachineAddrs)
	}
	for _, a := range addrs {
		if !slices.Contains(r.Unsorted, a) {
			r.Unsorted = append(r.Unsorted, a)
		}
	}
	return err
}

// setReserved reads [NETWORK/]ADDRESS.
func (r *Row) setReserved(cell string) error {
	if network, addr, ok := strings.Cut(cell, "/"); ok && word.IsLabel(network) {
		r.Reserved.Network = network
		cell = addr
	}
	addrs, err := parseAddrs(cell)
	if err != nil {
		return err
	}
	if len(addrs) != 1 {
		return errors.New("a row reserves one address: add a row with the same MAC or ID for each other one")
	}
	r.Reserved.Addr = addrs[0]
	return nil
}

func (r *Row) setClient(cell string) error {
	if _, err := word.MAC(cell); err != nil && strings.Contains(cell, "+") && converted().MatchString(cell) {
		return convertedError(cell, "a MAC without colons")
	}
	client, err := spec.ParseReservation("", "192.0.2.1", cell)
	r.Reserved.MAC = client.MAC
	r.Reserved.ClientID = client.ClientID
	r.Reserved.Name = client.Name
	return err
}

// These are what spreadsheets in several languages save for a boolean.
var (
	trueWords  = []string{"true", "wahr", "vrai", "verdadero", "vero", "waar"}
	falseWords = []string{"false", "falsch", "faux", "falso", "onwaar"}
)

func parseYesNo(cell string) (bool, error) {
	switch s := strings.ToLower(cell); {
	case slices.Contains([]string{"yes", "y", "x", "1"}, s), slices.Contains(trueWords, s):
		return true, nil
	case slices.Contains([]string{"no", "n", "0"}, s), slices.Contains(falseWords, s):
		return false, nil
	}
	return false, fmt.Errorf("%.40q is neither yes nor no: write one of them, or rename the column", cell)
}

var errUnknownStatus = errors.New("unknown status")

// statusUse reads the statuses of NetBox, the tags of phpIPAM, and the words of `arp -a` and of people.
func statusUse(cell string) (Use, error) {
	switch key(cell) {
	case "active", "used", "inuse", "assigned", "online", "offline":
		return InUse, nil
	case "static", "staticip", "fixed", "manual":
		return Static, nil
	case "reserved", "reservation", "dhcpreservation", "dhcpreserved", "staticdhcp", "staticlease":
		return Reserved, nil
	case "dhcp", "dynamic", "slaac", "leased":
		return Dynamic, nil
	case "deprecated", "available", "free", "unused":
		return Unused, nil
	}
	return Unstated, errUnknownStatus
}

func useOf(f Field, cell string) (Use, error) {
	if f == Status {
		return statusUse(cell)
	}
	switch yes, err := parseYesNo(cell); {
	case err != nil:
		return Unstated, err
	case f == IsReserved && yes:
		return Reserved, nil
	case f == IsStatic && yes, f != IsStatic && !yes:
		return Static, nil
	}
	return Unstated, nil
}

func (r *Row) setUse(f Field, cell string) error {
	use, err := useOf(f, cell)
	switch {
	case err != nil:
		return err
	case use > InUse && r.Use > InUse && use != r.Use:
		return fmt.Errorf("%.40q contradicts %.40q in another column: correct one of the two", cell, r.Status)
	case use > r.Use:
		r.Use = use
		r.Status = cell
	}
	return nil
}
