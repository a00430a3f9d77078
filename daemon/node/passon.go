package node

import (
	"net/netip"

	"nodenet/internal/state"
	"nodenet/lb/passon"
	"nodenet/overlay"
)

// setPassOn connects the rules that pass segments on to the overlay's tunnels.
func (n *Node) setPassOn(in *input) {
	web := n.Config.Node.Ingress
	n.passOn.Set(&passon.Input{View: in.view, Devices: overlay.CarrierDevices, MTU: in.plan.CarrierMTU(in.view),
		WebPorts: []uint16{web.HTTP, web.HTTPS},
		Hop: func(to *state.NodeView, a netip.Addr) passon.Hop {
			return passon.Hop(overlay.CarrierHop(in.view, to, a))
		}})
}

// mayAttract reports whether this node serves packets to the external addresses of a role, as of a revision.
func (n *Node) mayAttract(rev uint64, role state.Role) bool {
	if role == state.RoleIngress && n.ingress.Applied() < rev { // its ports may still be closed
		return false
	}
	return n.floating.Ready(rev) && n.passOn.Applied() >= rev
}
