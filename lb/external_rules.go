package lb

import (
	"slices"

	"nodenet/lb/nft"
)

// An external address may belong to a machine: to this host, to another node,
// to the gateway. A service takes its declared ports there, and the machine
// keeps the others. Only an address that exists for services alone has its
// other ports refused, and its echo requests answered, by chain unserved:
//
//	announced, and no node's      by every node, for every sender
//	routed to us from outside     by the node that it is routed to, see returning

// externalRules are the rules of chain external, after those of served ports.
func externalRules(v nft.Version, served []nft.Rule) []nft.Rule {
	daddr := v.Daddr()
	return slices.Concat(
		// A service cannot take what a node needs to stay in the cluster.
		[]nft.Rule{{inL4, nft.In(v.Name("daemons"), daddr, nft.Proto, nft.Dport), nft.Return}},
		served, []nft.Rule{
			{nft.MatchLocal{F: daddr}, nft.GoTo(v.Name("host"))},
			{nft.In(v.Name("nodes"), daddr), nft.Return},
			{nft.In(v.Name("reserved"), daddr), nft.GoTo(v.Name("unserved"))},
		})
}

// returning refuses what would leave by the interface that it came by. It was
// sent to us because the address is routed to the nodes: forwarded, it would
// come back until its time to live is over.
func returning(v nft.Version) nft.Rule {
	return nft.Rule{nft.In(v.Name("external"), v.Daddr()), nft.NotIn(v.Name("nodes"), v.Daddr()), nft.MatchReturn{V: v},
		nft.Jump(v.Name("unserved"))}
}
