package lb

import (
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/lb/filter"
	"nodenet/lb/nft"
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
	var switched []filter.Crossing
	for _, b := range t.Bridges {
		switched = append(switched, filter.Crossing{In: b.Name, Out: b.Name})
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
		filter.Crossings("switched", switched),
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
		nft.Intervals(v, "masq", t.Masquerade), nft.Intervals(v, "cluster", t.Cluster), nft.Intervals(v, "local", t.Local),
		nft.Intervals(v, "shared", t.Shared), nft.Intervals(v, "blind", t.blind), inside, t.masqueradeExceptions(v),
		nft.Intervals(v, "internalranges", insides), refusedSet(v),
	}
}

// between is the element for packets from one prefix to another.
func between(from, to netip.Prefix) nft.Elem {
	return nft.Between(netipx.RangeOfPrefix(from), netipx.RangeOfPrefix(to))
}

// maxLearned is the number of clients whose backends the kernel remembers, at
// about 100 bytes each. Further clients are balanced as without affinity.
const maxLearned = 1 << 18
