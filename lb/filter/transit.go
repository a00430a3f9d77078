package filter

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// Transit limits the new connections that the host forwards between interfaces that are not the cluster's.
type Transit struct {
	// Apart are the interfaces of networks on LANs that are not peers. Denied are further pairs, between which only
	// translated connections pass. Both apply to destinations in LANs, so a router stays a gateway to the internet.
	Apart  []Crossing
	Denied [len(nft.Versions)][]Crossing
	LANs   []netip.Prefix
	// Barred are sources for which the pairs in Between are like Denied.
	Barred  []netip.Prefix
	Between []Crossing

	// Closed is set for an IP version that the host forwards only for nodenet. Then only Needed passes.
	Closed [len(nft.Versions)]Closure
	Needed []Crossing
}

// Closure has the interfaces for which a host forwards nothing. The zero value closes none.
type Closure struct {
	Links []string
	// Mutual limits it to paths between two of them, because the others may belong to a program that needs forwarding.
	Mutual bool
}

// TransitChain judges the new forwarded connections that arrive on no interface of the cluster.
const TransitChain = "transit"

func (t *Transit) sets() []nft.Set {
	sets := append(addresses("lanranges", t.LANs), Crossings("apart", t.Apart), Crossings("needed", t.Needed))
	sets = append(sets, addresses("barred", t.Barred)...)
	sets = append(sets, Crossings("between", t.Between))
	for _, v := range nft.Versions {
		var either, both []string
		if t.Closed[v].Mutual {
			both = t.Closed[v].Links
		} else {
			either = t.Closed[v].Links
		}
		sets = append(sets, Crossings(v.Name("notransit"), t.Denied[v]), links(v.Name("closedlinks"), either...),
			links(v.Name("idlelinks"), both...))
	}
	return sets
}

func (*Transit) chains() []nft.Chain {
	isolate := nft.GoTo("isolated")
	transit, backends := toBackends()
	for _, v := range nft.Versions {
		to := func(set string) nft.Stmt { return nft.In(v.Name(set), v.Daddr()) }
		transit = append(transit, toInner(v),
			nft.Rule{to("networks"), nft.Return},
			nft.Rule{nft.MatchDNAT{}, to("nodes"), nft.Return},
			// The other node would take a masqueraded client for this one.
			nft.Rule{to("nodes"), nft.NotIn(v.Name("nodes"), v.Saddr()), nft.Jump(tunnelPortsChain)},
			nft.Rule{to("nodes"), nft.In("containers", nft.Iif), nft.Jump(tunnelPortsChain)},
			nft.Rule{nft.In("apart", nft.Iif, nft.Oif), to("lanranges"), isolate})
	}
	transit = append(transit, nft.Rule{nft.MatchDNAT{}, nft.Return})
	foreign := []nft.Rule{
		{nft.In("needed", nft.Iif, nft.Oif), nft.Return},
		{nft.In("links", nft.Oif), nft.Return},
		// The rules for devices judge these.
		{nft.In("vouched", nft.Iif), nft.Return},
		{nft.In("vouched", nft.Oif), nft.Return},
		// br_netfilter also shows the frames that a bridge switches between other machines.
		{nft.In("hostbridges", nft.Iif), nft.NotIn("hostmacs", nft.EtherDaddr), nft.Return},
	}
	for _, v := range nft.Versions {
		version, check := nft.MatchVersion{V: v}, nft.GoTo("foreign")
		closed, idle := v.Name("closedlinks"), v.Name("idlelinks")
		transit = append(transit,
			nft.Rule{nft.In(v.Name("lanranges"), v.Daddr()), nft.In(v.Name("notransit"), nft.Iif, nft.Oif), isolate},
			nft.Rule{nft.In(v.Name("barred"), v.Saddr()), nft.In(v.Name("lanranges"), v.Daddr()),
				nft.In("between", nft.Iif, nft.Oif), isolate},
			nft.Rule{nft.In(closed, nft.Iif), version, check},
			nft.Rule{nft.In(closed, nft.Oif), version, check},
			nft.Rule{nft.In(idle, nft.Iif), nft.In(idle, nft.Oif), version, check})
		foreign = append(foreign,
			// A workload behind another CNI plugin's link.
			nft.Rule{nft.In(v.Name("local"), v.Saddr()), nft.NotIn(closed, nft.Iif), nft.NotIn(idle, nft.Iif), nft.Return},
			// A segment that is passed on after its address has moved.
			nft.Rule{nft.In(v.Name("external"), v.Daddr()), nft.MatchProto{Proto: nft.TCP}, nft.MatchSyn{Not: true}, nft.Return})
	}
	return []nft.Chain{{Name: TransitChain, Rules: transit}, backends,
		{Name: "foreign", Rules: slices.Concat(foreign, []nft.Rule{{isolate}})}}
}
