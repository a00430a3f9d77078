package neighbor

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// Link is an Ethernet interface.
type Link struct {
	Index int
	Name  string
	MAC   MAC
	Up    bool           // with carrier
	Addrs []netip.Prefix // without link-local ones, sorted
	Local netip.Addr     // IPv6 link-local; zero: none
}

// LinkOf returns an interface without its addresses.
func LinkOf(ifi *net.Interface) (Link, error) {
	if len(ifi.HardwareAddr) != len(MAC{}) {
		return Link{}, fmt.Errorf("%q is not an Ethernet address", ifi.HardwareAddr)
	}
	return Link{Index: ifi.Index, Name: ifi.Name, MAC: MAC(ifi.HardwareAddr)}, nil
}

// Equal reports whether nothing differs.
func (l Link) Equal(o Link) bool {
	return l.Index == o.Index && l.Name == o.Name && l.MAC == o.MAC && l.Up == o.Up && l.Local == o.Local &&
		slices.Equal(l.Addrs, o.Addrs)
}

// AddrNear returns the link's own address on the LAN of a neighbour; invalid: it has none.
func (l Link) AddrNear(neighbor netip.Addr) netip.Addr {
	for _, p := range l.Addrs {
		if p.Contains(neighbor) {
			return p.Addr()
		}
	}
	return netip.Addr{}
}

// LinkFor returns the link whose prefix covers an address, the most specific
// one, one that is up before one that is not.
func LinkFor(links []Link, addr netip.Addr) *Link {
	var best *Link
	bits := -1
	for i := range links {
		l := &links[i]
		for _, p := range l.Addrs {
			if state.Covers(p, addr) && (best == nil || l.Up && !best.Up || l.Up == best.Up && p.Bits() > bits) {
				best, bits = l, p.Bits()
			}
		}
	}
	return best
}
