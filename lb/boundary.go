package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec/word"
)

// A node forwards packets, so any neighbour can use it as a router. The boundary drops those of untrusted clients (see
// package access) to workloads and service addresses, and keeps the node from joining its LANs. Node ports, published
// ports and external addresses are meant for outsiders, and pass: the check comes before their translation.
// Every packet of a client is checked, so its connections end when its trust does.
//
// An address of a LAN is no path into that LAN from elsewhere, although every node translates it. That is checked for
// the first packet, and only for translated ports: the others belong to whichever machine has the address.

// Boundary describes the clients and LANs of this host. The zero value drops nothing.
type Boundary struct {
	Trusted []netip.Prefix // nil: everyone
	// Edges are the NICs with untrusted neighbours. Only sources in AtEdges count there.
	Edges   []string
	AtEdges []netip.Prefix
	Inner   []netip.Prefix // the subnets of the other interfaces
	// Remote are the LANs of other nodes. Only trusted clients reach external addresses there through this node.
	Remote []netip.Prefix
	// OffEdges is the same for the clients on Edges. It includes Inner.
	OffEdges []netip.Prefix
	// Underlay is the interface by which other nodes send to the ranges in Plain without a tunnel.
	Underlay string
	Plain    []netip.Prefix
	// Host are the host's own subnets and addresses. They stay reachable if they lie inside a range of the cluster.
	Host []netip.Prefix

	// Apart are the interfaces of networks on LANs that are not peers. NoTransit are further pairs, between which only
	// translated connections pass. Both apply to destinations in LANs, so a node can remain a gateway to the internet.
	Apart     []Crossing
	NoTransit [len(nft.Versions)][]Crossing
	LANs      []netip.Prefix

	Guests GuestLANs

	Routes []nft.Route // to other nodes' workloads and to the outside, for nft.Trace
}

// Crossing is the path of a forwarded packet.
type Crossing struct{ In, Out string }

func crossings(name string, list []Crossing) nft.Set {
	return nft.SetOf(name, []nft.Kind{nft.KindIfname, nft.KindIfname}, list,
		func(c Crossing) nft.Key { return nft.Key(nil).Ifname(c.In).Ifname(c.Out) })
}

// guarded returns the destinations that only trusted clients reach.
func (t *Table) guarded() (out []netip.Prefix) {
	if t.boundary.Trusted == nil {
		return nil
	}
	ranges := append([]netip.Prefix{t.Range, t.Range6}, t.OtherRanges...)
	for _, n := range t.Networks {
		ranges = append(ranges, n.Prefix[:]...)
	}
	if t.gate.link != "" {
		ranges = append(ranges, state.AliasRange, state.AliasRange6)
	}
	for _, p := range maximal(ranges) {
		holes := slices.DeleteFunc(slices.Clone(t.boundary.Host), func(h netip.Prefix) bool { return word.Inside(p, h) })
		out = append(out, without(p, holes)...)
	}
	return maximal(append(out, host(t.Resolver), host(t.Resolver6)))
}

func (t *Table) boundarySets() []nft.Set {
	b, guarded := &t.boundary, t.guarded()
	names := func(set string, list ...string) nft.Set {
		list = slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == "" })
		return nft.SetOf(set, []nft.Kind{nft.KindIfname}, list, nft.Key(nil).Ifname)
	}
	out := []nft.Set{names("edges", b.Edges...), names("underlay", b.Underlay), names("vouched", "lo", t.gate.link),
		crossings("apart", b.Apart)}
	for _, v := range nft.Versions {
		out = append(out, intervals(v, "guarded", guarded), intervals(v, "trusted", maximal(b.Trusted)),
			intervals(v, "atedges", maximal(b.AtEdges)), intervals(v, "innersubnets", maximal(b.Inner)),
			intervals(v, "plain", maximal(b.Plain)), intervals(v, "lanranges", maximal(b.LANs)),
			intervals(v, "remotelans", maximal(b.Remote)), intervals(v, "offedges", maximal(b.OffEdges)),
			crossings(v.Name("notransit"), b.NoTransit[v]))
	}
	return append(out, b.Guests.sets()...)
}

// The base chain that checks clients, and the chain that drops the untrusted ones.
const (
	BoundaryChain  = "boundary"
	UntrustedChain = "untrusted"
)

// boundaryChain returns that base chain. It also finds the return paths, unless those need an earlier chain.
func (t *Table) boundaryChain() nft.Chain {
	var rules []nft.Rule
	if t.marks != 0 && !t.foreignMarks {
		rules = t.toReturnPath()
	}
	rules = append(rules, nft.Rule{nft.MatchReply{}, nft.Accept}, nft.Rule{nft.In("links", nft.Iif), nft.Accept})
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("guarded"), v.Daddr()), nft.GoTo("admit")})
	}
	return nft.Chain{Name: BoundaryChain, Type: "filter", Hook: "prerouting", Priority: -110, Rules: rules}
}

// lateBoundary returns the same check for packets that are translated and routed already, so that table nodenet-hold
// needs no base chain for it. It passes all that boundaryChain has passed.
func lateBoundary() nft.Chain {
	rules := []nft.Rule{{nft.MatchReply{}, nft.Return}, {nft.In("links", nft.Iif), nft.Return}}
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.MatchDNAT{}, nft.In(v.Name("guarded"), v.OrigDaddr()), nft.GoTo("admit")})
	}
	rules = append(rules, nft.Rule{nft.MatchDNAT{}, nft.Return})
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("guarded"), v.Daddr()), nft.GoTo("admit")})
	}
	return nft.Chain{Name: BoundaryChain, Rules: rules}
}

// admitChains decide whether a client is trusted.
func admitChains() []nft.Chain {
	admit := []nft.Rule{
		{nft.MatchState{States: nft.Related}, nft.Return}, {neighbours, nft.Return},
		{nft.In("vouched", nft.Iif), nft.Return},
		{nft.In("nodemacs", nft.EtherSaddr), nft.Return}, // with plain routes, it passes on the clients of its node ports
		{nft.In("edges", nft.Iif), nft.GoTo("admit_edge")},
	}
	var edge, transit, inner []nft.Rule
	for _, v := range nft.Versions {
		from := func(set string) nft.Stmt { return nft.In(v.Name(set), v.Saddr()) }
		to := func(set string) nft.Stmt { return nft.In(v.Name(set), v.Daddr()) }
		underlay := nft.In("underlay", nft.Iif)
		admit = append(admit, nft.Rule{from("trusted"), nft.Return}, nft.Rule{from("nodes"), nft.Return})
		edge = append(edge, nft.Rule{from("atedges"), nft.Return},
			nft.Rule{underlay, to("plain"), from("cluster"), nft.Return},
			nft.Rule{underlay, to("plain"), from("nodes"), nft.Return})
		// The translations of other programs lead to neither of these.
		inner = append(inner, nft.Rule{to("networks"), nft.GoTo("admit")},
			nft.Rule{inL4, nft.In(v.Name("remote"), v.Daddr(), nft.Proto, nft.Dport), nft.GoTo("admit")})
		transit = append(transit,
			// A port that is published on the address of one LAN is not for the neighbours on another.
			nft.Rule{nft.In("edges", nft.Iif), nft.MatchDNAT{}, nft.In(v.Name("innersubnets"), v.OrigDaddr()),
				nft.Jump("admit_inner")},
			nft.Rule{to("networks"), nft.Return}, nft.Rule{nft.MatchDNAT{}, to("nodes"), nft.Return},
			nft.Rule{nft.In("apart", nft.Iif, nft.Oif), to("lanranges"), nft.GoTo("isolated")})
	}
	transit = append(transit, nft.Rule{nft.MatchDNAT{}, nft.Return})
	for _, v := range nft.Versions {
		transit = append(transit, nft.Rule{nft.In(v.Name("lanranges"), v.Daddr()),
			nft.In(v.Name("notransit"), nft.Iif, nft.Oif), nft.GoTo("isolated")})
	}
	refuse := nft.Rule{nft.GoTo(UntrustedChain)}
	return []nft.Chain{
		{Name: "admit", Rules: append(admit, refuse)}, {Name: "admit_edge", Rules: append(edge, refuse)},
		{Name: "admit_inner", Rules: inner}, {Name: "transit", Rules: transit},
	}
}

// toLANAddrs returns the rules of chain external that find the addresses of other LANs than the client's.
func (b *Boundary) toLANAddrs(v nft.Version) (rules []nft.Rule) {
	if b.Trusted == nil {
		return nil
	}
	check := nft.Jump(v.Name("admit_external"))
	if len(ofVersion(b.Remote, v)) > 0 {
		rules = append(rules, nft.Rule{nft.In(v.Name("remotelans"), v.Daddr()), check})
	}
	if len(b.Edges) > 0 && len(ofVersion(b.OffEdges, v)) > 0 {
		rules = append(rules, nft.Rule{nft.In("edges", nft.Iif), nft.In(v.Name("offedges"), v.Daddr()), check})
	}
	return rules
}

// admitExternal returns the chain that checks the client if this node would translate or answer its packet.
func admitExternal(v nft.Version) nft.Chain {
	target, admit := []nft.Field{v.Daddr(), nft.Proto, nft.Dport}, nft.GoTo("admit")
	return nft.Chain{Name: v.Name("admit_external"), Rules: []nft.Rule{
		{nft.In("links", nft.Iif), nft.Return},
		{inL4, nft.SetPriority{Fields: target, Map: v.Name("svc")}, admit},
		{inL4, nft.SetPriority{Fields: target, Map: v.Name("rangesvc")}, admit},
		{nft.In(v.Name("reserved"), v.Daddr()), nft.NotIn(v.Name("nodes"), v.Daddr()), admit},
	}}
}

// countNodeMACs adds d to the MACs from which a node sends by plain routes.
func (ix *policyIndex) countNodeMACs(v *state.View, n *state.NodeView, d int) {
	if v.Encryption.Phase == state.PhaseOn {
		return
	}
	for _, lan := range n.LANs {
		if a := lan.Addr.Addr(); len(lan.MAC) == 6 && (a == n.Underlay || a == n.Advertise) {
			ix.live[setNodeMACs][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ether([6]byte(lan.MAC)))}, d)
		}
	}
}
