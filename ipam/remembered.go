package ipam

import (
	"errors"
	"net/netip"

	"nodenet/internal/state"
)

// An address whose lease has ended is remembered for its machine. Another one gets it only if no other is left: in an
// open block, in a block that this node can open, or with another DHCP server of the LAN.

// ErrUnusedElsewhere is for a Request with Patient: this node has only remembered addresses, and another has unused ones.
var ErrUnusedElsewhere = errors.New("another node has an unused address")

// remembered reports whether the address was leased to another machine, which may
// come back for it.
func (s *pool) remembered(a netip.Addr) bool {
	return s.t != nil && s.t.leases[a] != nil && s.t.leases[a].MAC != s.req.MAC
}

// insteadOf returns the best address that there is in place of a remembered one of an open block.
func (s *pool) insteadOf(a netip.Addr) (Grant, []state.Op, error) {
	if !s.net.Local() {
		if p, unused, err := s.next(); err == nil && !s.remembered(unused) {
			return s.grant(unused, p), []state.Op{s.openOp(p)}, nil
		}
	}
	if s.unusedElsewhere() {
		return Grant{}, nil, ErrUnusedElsewhere
	}
	b, _ := s.block(a)
	for other, l := range s.t.leases { // the machine that has been away longest loses its address
		oldest := s.t.leases[a]
		if l.Expires > oldest.Expires || l.Expires == oldest.Expires && !other.Less(a) {
			continue
		}
		if in, open := s.block(other); open && !s.shadowed(other) && s.why(other, in, false) == "" {
			a = other
			b = in
		}
	}
	return s.grant(a, b), nil, nil
}

// unusedElsewhere reports whether a patient client could get an unused address from another server of the LAN.
func (s *pool) unusedElsewhere() bool {
	if !s.req.Patient || s.net.Local() {
		return false
	}
	ring := Resolve(s.sn, s.net.Name, s.req.RingID)
	unused := func(a netip.Addr) bool { return !s.remembered(a) && s.why(a, s.net.Prefix, false) == "" }
	for _, c := range s.coServers() {
		theirs := ring.usable(c.id, s.now)
		if c.missing || len(theirs) == 0 {
			continue
		}
		if _, ok := pick(theirs, theirs[0].From(), unused); ok {
			return true
		}
	}
	return false
}
