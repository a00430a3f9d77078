package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// masquerade returns the rule for connections that leave the cluster. Only their first packet passes it, so open
// connections keep their source address when a setting changes.
func masquerade(v nft.Version) nft.Rule {
	return nft.Rule{nft.In(v.Name("masq"), v.Saddr()), nft.NotIn(v.Name("cluster"), v.Daddr()),
		nft.NotIn("links", nft.Oif), nft.NotIn(v.Name("nomasq"), v.Saddr(), v.Daddr()), nft.Masquerade{}}
}

// masqueradeExceptions returns the pairs of source and destination that `masquerade except` names.
func (t *Table) masqueradeExceptions(v nft.Version) nft.Set {
	set := nft.Set{Name: v.Name("nomasq"), Key: []nft.Kind{nft.AddrKind(v), nft.AddrKind(v)}, Interval: true}
	var sources []netip.Prefix // the kernel refuses elements that overlap
	for _, b := range t.Bridges {
		for _, from := range maximal(b.ranges(v)) {
			if len(b.MasqueradeExcept) == 0 || slices.ContainsFunc(sources, from.Overlaps) {
				continue
			}
			sources = append(sources, from)
			for _, to := range maximal(b.MasqueradeExcept) {
				if nft.VersionOf(to.Addr()) == v {
					set.Elems = append(set.Elems, between(from, to))
				}
			}
		}
	}
	set.Elems = nft.Sorted(set.Elems)
	return set
}
