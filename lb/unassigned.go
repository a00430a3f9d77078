package lb

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/spec/word"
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
			nft.NotIn(v.Name("blocks"), v.Daddr()), nft.GoTo("unassigned")})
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
	var uturns []filter.Crossing
	for _, r := range t.boundary.Routes {
		if r.Device != "" && !slices.Contains(t.Tunnels, r.Device) {
			uturns = append(uturns, filter.Crossing{In: r.Device, Out: r.Device})
		}
	}
	sets := []nft.Set{filter.Crossings("uturns", uturns),
		nft.SetOf("hostbridges", []nft.Kind{nft.KindIfname}, slices.Collect(maps.Keys(t.bridgeMACs)), nft.Key(nil).Ifname),
		nft.SetOf("hostmacs", []nft.Kind{nft.KindEther}, slices.Collect(maps.Values(t.bridgeMACs)), nft.Key(nil).Ether),
		nft.SetOf("joined", []nft.Kind{nft.KindIfname}, slices.Concat(t.Links, t.otherLinks), nft.Key(nil).Ifname)}
	for _, v := range nft.Versions {
		sets = append(sets, nft.Intervals(v, "routed", t.routed), nft.Intervals(v, "vipblocks", t.vipBlocks))
	}
	return sets
}

// needsBlocks reports whether the rules must know the assigned addresses of a network. Without plain routes or
// encryption, the outbound interface shows that, so a new block changes no set.
func needsBlocks(n *state.NetworkView) bool {
	return n.Overlay == spec.OverlayRoutes || n.Overlay == spec.OverlayAuto || n.Phase >= state.PhaseCarry
}

// routedBesideBlocks returns the assigned addresses that set blocks lacks.
func routedBesideBlocks(v *state.View) (routed []netip.Prefix) {
	for i := range v.Networks {
		n := &v.Networks[i]
		if !needsBlocks(n) {
			continue
		}
		if n.Ethernet() {
			routed = append(routed, n.Ranges()...)
		}
		for j := range n.Statics {
			routed = append(routed, n.Dual([]netip.Prefix{n.Statics[j].Prefix()})...)
		}
	}
	return maximal(append(routed, v.DeviceRange))
}

// countBlocks adds d to the elements for the blocks of a node, which may be nil.
func (ix *policyIndex) countBlocks(v *state.View, node *state.NodeView, d int) {
	if node == nil {
		return
	}
	var blocks []netip.Prefix
	for _, b := range node.Blocks {
		n := v.Network(b.Network)
		if n == nil || !needsBlocks(n) {
			continue
		}
		for _, p := range []netip.Prefix{b.Prefix, b.Twin(&n.Network)} {
			version := nft.VersionOf(p.Addr())
			// The kernel refuses intervals that overlap, and these ranges never do.
			holds := func(r NetworkInfo) bool { return r.Name == n.Name && word.Inside(p, r.Prefix[version]) }
			if p.IsValid() && slices.ContainsFunc(ix.env.networks, holds) {
				blocks = append(blocks, p)
			}
		}
	}
	for _, p := range maximal(blocks) {
		ix.live[setBlocks][nft.VersionOf(p.Addr())].count(nft.Interval(p), d)
	}
}
