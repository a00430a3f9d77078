package state

import (
	"net/netip"

	"nodenet/spec"
)

// Speaker is what a node may announce to routers, by BGP or through a kernel table.
type Speaker struct {
	Networks []string       `cbor:"1,keyasint,omitempty"` // whose blocks it announces
	Addrs    []netip.Prefix `cbor:"2,keyasint,omitempty"` // it announces the external addresses within these
	Services bool           `cbor:"3,keyasint,omitempty"` // it announces the service range
	// Up4 and Up6 are set while a router takes its routes of that IP version.
	Up4 bool `cbor:"4,keyasint,omitempty"`
	Up6 bool `cbor:"5,keyasint,omitempty"`
}

// Covers reports whether the node may announce an external address. s may be nil.
func (s *Speaker) Covers(a netip.Addr) bool { return s != nil && spec.Within(a, s.Addrs) }

// Up reports whether a router takes the node's routes of an address's IP version. s may be nil.
func (s *Speaker) Up(a netip.Addr) bool { return s != nil && (a.Is4() && s.Up4 || a.Is6() && s.Up6) }

// Routable reports whether routers may learn the network's prefixes. n may be nil.
func (n *NetworkView) Routable() bool { return n != nil && !n.Internal && !n.Local() && !n.OnLAN() }
