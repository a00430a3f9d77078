package rules

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/overlay"
	"nodenet/spec"
)

// addMoved notes the machines that have taken their addresses into or out of this node's blocks of a segment.
func addMoved(b *lb.BridgeInfo, v *state.View) {
	leased := func(e *state.EndpointView, inBlock bool) (hosts []netip.Prefix) {
		for _, a := range e.Addrs {
			if (e.Lease || e.Leases()) && spec.Within(a, b.Own) == inBlock {
				hosts = append(hosts, netip.PrefixFrom(a, a.BitLen()))
			}
		}
		return hosts
	}
	for e := range v.EndpointsOf(v.Self) {
		if e.Network == b.Network {
			b.Arrived = append(b.Arrived, leased(e, false)...)
		}
	}
	for _, block := range b.Own {
		for e := range v.EndpointsIn(b.Network, block) {
			if e.Owner != v.Self {
				b.Left = append(b.Left, leased(e, true)...)
			}
		}
	}
}

// guestMACs returns the MACs behind a port, without those of machines that are on another node of a segment now.
func guestMACs(v *state.View, g *overlay.Guest) []string {
	if nw := v.Network(g.Network); nw == nil || !nw.Ethernet() {
		return g.MACs
	}
	return slices.DeleteFunc(slices.Clone(g.MACs), func(mac string) bool {
		e := v.Machine(g.Network, mac)
		return e != nil && e.Owner != v.Self
	})
}
