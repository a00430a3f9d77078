package nft

import (
	"net/netip"

	"go4.org/netipx"
)

// Intervals makes an interval set of those of disjoint sorted prefixes that are of a version. Ranges that touch become
// one.
func Intervals(v Version, name string, ps []netip.Prefix) Set {
	s := Set{Name: v.Name(name), Key: []Kind{AddrKind(v)}, Interval: true}
	for _, p := range ps {
		if VersionOf(p.Addr()) != v {
			continue
		}
		e := Interval(p)
		if n := len(s.Elems); n > 0 && s.Elems[n-1].End == e.Key {
			s.Elems[n-1].End = e.End
			continue
		}
		s.Elems = append(s.Elems, e)
	}
	return s
}

// Interval returns the element for a prefix.
func Interval(p netip.Prefix) Elem {
	e := Elem{Key: string(Key(nil).Addr(p.Masked().Addr()))}
	if next := netipx.PrefixLastIP(p).Next(); next.IsValid() {
		e.End = string(Key(nil).Addr(next))
	}
	return e
}

// Between returns the element for packets from one range to another.
func Between(from, to netipx.IPRange) Elem {
	return Elem{Key: string(Key(nil).Addr(from.From()).Addr(to.From())), End: string(Key(nil).Addr(from.To()).Addr(to.To()))}
}

// NeighborDiscovery matches the messages of RFC 4861, section 4.
var NeighborDiscovery = MatchICMP{V: V6, First: 133, Last: 137}
