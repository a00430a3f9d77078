package rules

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// DirectReplies reports whether the cluster works without return paths, by which a reply to an outside client leaves
// through the node that the client contacted. They need routing rules, and any rule slows each route lookup of the host.
//
// That is so while no node translates for another, and all trusted clients share the LAN of all nodes. v is the view
// of sn. onLink are the subnets of this host's underlay interface, and addrs all of its addresses.
func DirectReplies(sn *state.Snapshot, v *state.View, onLink []netip.Prefix, addrs []netip.Addr) bool {
	if v.NumServices() > 0 || !v.Trust.Closed || len(v.Trust.Rules) > 0 || v.Encryption.Phase != state.PhaseOff {
		return false
	}
	// In further networks, a node may have no block, and then sends from its host's address.
	if len(v.Networks) > 1 || slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool { return n.Local() || n.Segment() }) {
		return false
	}
	for range state.All[spec.Publish](sn) {
		return false
	}
	// An address that this host has too is that of a local bridge, such as docker0.
	elsewhere := func(a netip.Addr) bool { return !spec.Within(a, onLink) && !slices.Contains(addrs, a) }
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Self {
			continue
		}
		onOtherLAN := slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return elsewhere(l.Addr.Addr()) })
		if onOtherLAN || elsewhere(n.Advertise) || slices.ContainsFunc(n.Addrs, elsewhere) || n.Speaker != nil {
			return false
		}
	}
	return true
}
