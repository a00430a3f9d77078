package filter

import (
	"slices"

	"nodenet/internal/access"
	"nodenet/lb/nft"
)

// These rules give the packets of Boundary.Masqueraded to other nodes the hop limit access.MasqueradedHops.

const masqueradedChain = "masqueraded"

func (b *Boundary) masqueradedSets() []nft.Set {
	return slices.Concat(addresses("masqueraded", b.Masqueraded), addresses("floating", b.Floating))
}

func toMasqueraded() (rules []nft.Rule) {
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("masqueraded"), v.Saddr()), inL4, nft.Jump(v.Name(masqueradedChain))})
	}
	return rules
}

func masqueradedChains() (chains []nft.Chain) {
	for _, v := range nft.Versions {
		// A container that is the route to a node could send a packet back, which would then circle for ever.
		leaves := nft.NotIn("containers", nft.RouteOif)
		set := nft.SetHops{V: v, Hops: access.MasqueradedHops}
		chains = append(chains, nft.Chain{Name: v.Name(masqueradedChain), Rules: []nft.Rule{
			{nft.In(v.Name("nodes"), v.Daddr()), leaves, set},
			{nft.In(v.Name("floating"), v.Daddr()), leaves, set},
		}})
	}
	return chains
}
