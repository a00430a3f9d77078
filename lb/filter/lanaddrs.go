package filter

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// An address of a LAN is no path into that LAN from elsewhere, although every node translates it. That is checked for
// the first packet, and only for translated ports: the others belong to whichever machine has the address.

func (b *Boundary) lanAddrSets() []nft.Set {
	return slices.Concat(addresses("innersubnets", b.Inner), addresses("remotelans", b.Remote), addresses("offedges", b.OffEdges))
}

// ToLANAddrs returns the rules of lb's chain external that find the addresses of other LANs than the client's.
func (b *Boundary) ToLANAddrs(v nft.Version) (rules []nft.Rule) {
	if b.Trusted == nil {
		return nil
	}
	ofVersion := func(p netip.Prefix) bool { return nft.VersionOf(p.Addr()) == v }
	check := nft.Jump(v.Name("admit_external"))
	if slices.ContainsFunc(b.Remote, ofVersion) {
		rules = append(rules, nft.Rule{nft.In(v.Name("remotelans"), v.Daddr()), check})
	}
	if len(b.Edges) > 0 && slices.ContainsFunc(b.OffEdges, ofVersion) {
		rules = append(rules, nft.Rule{nft.In("edges", nft.Iif), nft.In(v.Name("offedges"), v.Daddr()), check})
	}
	return rules
}

// AdmitExternal returns the chain that checks the client if this node would translate or answer its packet.
func AdmitExternal(v nft.Version) nft.Chain {
	target, admit := []nft.Field{v.Daddr(), nft.Proto, nft.Dport}, nft.GoTo("admit")
	return nft.Chain{Name: v.Name("admit_external"), Rules: []nft.Rule{
		{nft.In("links", nft.Iif), nft.Return},
		{inL4, nft.SetPriority{Fields: target, Map: v.Name("svc")}, admit},
		{inL4, nft.SetPriority{Fields: target, Map: v.Name("rangesvc")}, admit},
		{nft.In(v.Name("reserved"), v.Daddr()), nft.NotIn(v.Name("nodes"), v.Daddr()), admit},
	}}
}

// toInner returns the rule for a port that is published on the address of one LAN. It is not for the neighbours on
// another.
func toInner(v nft.Version) nft.Rule {
	return nft.Rule{nft.In("edges", nft.Iif), nft.MatchDNAT{}, nft.In(v.Name("innersubnets"), v.OrigDaddr()),
		nft.Jump("admit_inner")}
}

// innerChain leaves the translations of other programs alone, which lead to neither kind of backend.
func innerChain() []nft.Chain {
	var rules []nft.Rule
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("networks"), v.Daddr()), nft.GoTo("admit")},
			nft.Rule{inL4, nft.In(v.Name("remote"), v.Daddr(), nft.Proto, nft.Dport), nft.GoTo("admit")})
	}
	return []nft.Chain{{Name: "admit_inner", Rules: rules}}
}
