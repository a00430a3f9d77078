package leasefile

import (
	"encoding/hex"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config/usertext"
)

// Reasons why a lease or a reservation is skipped.
const (
	skipIPv6        = "IPv6 is not imported"
	skipNotEthernet = "its hardware address is not one of Ethernet"
	skipNoAddr      = "it has no IPv4 address"
	skipIgnored     = "nodenet cannot ignore a machine: it will get an address"
	skipDeclined    = "a machine declined the address"
	skipEnded       = "it has ended"
)

// journalLease adds a lease of a file in which a later entry for an address replaces an earlier one.
func (r *reader) journalLease(e api.ForeignEntry) {
	r.understood++
	if at, again := r.journal[e.Addr]; again {
		r.Leases[at] = e
	} else {
		r.journal[e.Addr], r.Leases = len(r.Leases), append(r.Leases, e)
	}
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
		e.Skip = skipNotEthernet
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
