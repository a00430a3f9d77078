package lb

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// Only assigned blocks have routes of ours. The rest of a range may be in use at the site, so the host and its other
// containers reach it by the host's routes. These rules keep workloads from doing so.

// toUnassigned is the rule for new forwarded connections that may take such a route.
var toUnassigned = nft.Rule{nft.NotIn("links", nft.Oif), nft.Jump("leaving")}

// unassignedChains refuse workloads, and neighbours that route a range to this node: their packets would loop.
func unassignedChains() []nft.Chain {
	const refusal = "no_route"
	refuse := nft.GoTo(refusal)
	clients := []nft.Rule{
		// br_netfilter also shows the frames that a bridge switches between other machines.
		{nft.In("hostbridges", nft.Iif), nft.NotIn("hostmacs", nft.EtherDaddr), nft.Return},
		{nft.In("joined", nft.Iif), refuse},
		{nft.In("uturns", nft.Iif, nft.Oif), refuse},
	}
	var leaving, errors []nft.Rule
	for _, v := range nft.Versions {
		leaving = append(leaving, nft.Rule{nft.In(v.Name("cluster"), v.Daddr()), nft.NotIn(v.Name("routed"), v.Daddr()),
			nft.GoTo("unassigned")})
		clients = append(clients, nft.Rule{nft.In(v.Name("local"), v.Saddr()), refuse}) // behind another CNI plugin's link
		errors = append(errors, nft.Rule{nft.Reject{V: v, Host: true}})
	}
	// Chain transit passes all addresses of a range, but an unassigned one is no path between the host's LANs.
	isolate := nft.GoTo("isolated")
	clients = append(clients, nft.Rule{nft.In("apart", nft.Iif, nft.Oif), isolate})
	for _, v := range nft.Versions {
		clients = append(clients, nft.Rule{nft.In(v.Name("notransit"), nft.Iif, nft.Oif),
			nft.In(v.Name("cluster"), v.OrigDaddr()), isolate})
	}
	return []nft.Chain{{Name: "leaving", Rules: leaving}, {Name: "unassigned", Rules: clients}, {Name: refusal, Rules: errors}}
}

// outsideVIPBlocks returns the rule of chain undelivered that passes the packets of others than workloads.
func outsideVIPBlocks(v nft.Version) nft.Rule {
	return nft.Rule{nft.NotIn(v.Name("vipblocks"), v.Daddr()), nft.NotIn("joined", nft.Iif),
		nft.NotIn(v.Name("local"), v.Saddr()), nft.Return}
}

func (t *Table) unassignedSets() []nft.Set {
	var uturns []Crossing
	for _, r := range t.boundary.Routes {
		if r.Device != "" && !slices.Contains(t.Tunnels, r.Device) {
			uturns = append(uturns, Crossing{r.Device, r.Device})
		}
	}
	sets := []nft.Set{crossings("uturns", uturns),
		nft.SetOf("hostbridges", []nft.Kind{nft.KindIfname}, slices.Collect(maps.Keys(t.bridgeMACs)), nft.Key(nil).Ifname),
		nft.SetOf("hostmacs", []nft.Kind{nft.KindEther}, slices.Collect(maps.Values(t.bridgeMACs)), nft.Key(nil).Ether),
		nft.SetOf("joined", []nft.Kind{nft.KindIfname}, slices.Concat(t.Links, t.otherLinks), nft.Key(nil).Ifname)}
	for _, v := range nft.Versions {
		sets = append(sets, intervals(v, "routed", t.routed), intervals(v, "vipblocks", t.vipBlocks))
	}
	return sets
}

// routedBlocks returns the blocks of networks with plain routes or encryption. In any other network, the outbound
// interface shows that an address is assigned, so a new block changes no set.
func routedBlocks(v *state.View) (blocks []netip.Prefix) {
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.Overlay != spec.OverlayRoutes && n.Overlay != spec.OverlayAuto && n.Phase < state.PhaseCarry {
			continue
		}
		if n.Ethernet() {
			blocks = append(blocks, n.Ranges()...)
			continue
		}
		for j := range v.Nodes {
			for _, b := range n.RoutedTo(&v.Nodes[j]) {
				if b.Network == n.Name {
					blocks = append(blocks, b.Prefix, b.Twin(&n.Network))
				}
			}
		}
	}
	return maximal(append(blocks, v.DeviceRange))
}
