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
	for e := range v.EndpointsOn(b.Network) {
		if !e.Lease && !e.Leases() {
			continue
		}
		for _, a := range e.Addrs {
			switch host, inBlock := netip.PrefixFrom(a, a.BitLen()), spec.Within(a, b.Own); {
			case e.Owner == v.Self && !inBlock:
				b.Arrived = append(b.Arrived, host)
			case e.Owner != v.Self && inBlock:
				b.Left = append(b.Left, host)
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
