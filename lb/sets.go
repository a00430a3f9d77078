package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
	"nodenet/spec"
)

// targetKinds are the parts of a destination, of one version.
func targetKinds(v nft.Version) []nft.Kind {
	return []nft.Kind{nft.AddrKind(v), nft.KindProto, nft.KindPort}
}

// l4 are the protocols with ports.
var l4 = nft.SetOf("l4", []nft.Kind{nft.KindProto}, []uint8{nft.TCP, nft.UDP, nft.SCTP}, nft.Key(nil).Proto)

// smallSets are those that grow with this node's own workloads and networks.
func (t *Table) smallSets() []nft.Set {
	var internal []string
	var switched []Crossing
	for _, b := range t.Bridges {
		switched = append(switched, Crossing{b.Name, b.Name})
		if b.Internal {
			internal = append(internal, b.Name)
		}
	}
	device := []nft.Kind{nft.KindIfname}
	sets := []nft.Set{
		l4,
		nft.SetOf("links", device, t.Links, nft.Key(nil).Ifname),
		nft.SetOf("tunnels", device, t.Tunnels, nft.Key(nil).Ifname),
		nft.SetOf("internal", device, internal, nft.Key(nil).Ifname),
		crossings("switched", switched),
	}
	for _, v := range nft.Versions {
		sets = append(sets, t.addrSets(v)...)
	}
	return sets
}

// addrSets are the small sets of addresses of one version.
func (t *Table) addrSets(v nft.Version) []nft.Set {
	addr := nft.AddrKind(v)
	inside := nft.Set{Name: v.Name("inside"), Key: []nft.Kind{addr, addr}, Interval: true}
	var insides []netip.Prefix
	for _, b := range t.Bridges {
		if b.Internal {
			insides = append(insides, b.ranges(v)...)
		}
	}
	insides = maximal(insides)
	for _, p := range insides {
		for _, q := range insides {
			both := func(b Bridge) bool {
				own := b.ranges(v)
				return b.Internal && slices.ContainsFunc(own, p.Overlaps) && slices.ContainsFunc(own, q.Overlaps)
			}
			if p == q || slices.ContainsFunc(t.Bridges, both) {
				inside.Elems = append(inside.Elems, between(p, q))
			}
		}
	}
	inside.Elems = nft.Sorted(inside.Elems)
	return []nft.Set{
		{Name: v.Name("aff"), Key: append([]nft.Kind{addr}, targetKinds(v)...), Val: []nft.Kind{nft.KindClass},
			Learned: maxLearned},
		intervals(v, "masq", t.Masquerade), intervals(v, "cluster", t.Cluster), intervals(v, "local", t.Local),
		intervals(v, "shared", t.Shared), intervals(v, "blind", t.blind), inside, t.masqueradeExceptions(v),
		refusedSet(v),
	}
}

// between is the element for packets from one prefix to another.
func between(from, to netip.Prefix) nft.Elem {
	return nft.Elem{Key: string(nft.Key(nil).Addr(from.Masked().Addr()).Addr(to.Masked().Addr())),
		End: string(nft.Key(nil).Addr(spec.Last(from)).Addr(spec.Last(to)))}
}

// maxLearned is the number of clients whose backends the kernel remembers, at
// about 100 bytes each. Further clients are balanced as without affinity.
const maxLearned = 1 << 18

// intervals makes an interval set of those of disjoint sorted prefixes that
// are of a version; ranges that touch become one.
func intervals(v nft.Version, name string, ps []netip.Prefix) nft.Set {
	s := nft.Set{Name: v.Name(name), Key: []nft.Kind{nft.AddrKind(v)}, Interval: true}
	for _, p := range ps {
		if nft.VersionOf(p.Addr()) != v {
			continue
		}
		e := interval(p)
		if n := len(s.Elems); n > 0 && s.Elems[n-1].End == e.Key {
			s.Elems[n-1].End = e.End
			continue
		}
		s.Elems = append(s.Elems, e)
	}
	return s
}

// interval returns the element for a prefix.
func interval(p netip.Prefix) nft.Elem {
	e := nft.Elem{Key: string(nft.Key(nil).Addr(p.Masked().Addr()))}
	if next := spec.Last(p).Next(); next.IsValid() {
		e.End = string(nft.Key(nil).Addr(next))
	}
	return e
}
