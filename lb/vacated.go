package lb

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A removed node's blocks lose their routes. The chains of unassigned.go judge only new flows, so the open ones
// would take the host's default route.

// recheckVacated ends the flows of the blocks that were given up between two views. The overlay removes the routes
// afterwards. A node that still runs can revive a flow until then, so the flows are deleted again later.
func (b *LB) recheckVacated(was, now *state.View) {
	if b.opt.Flows == nil || was == nil {
		return
	}
	if c := now.Since(was); !c.InNodes(state.NodeBlocks) {
		return
	}
	vacated := vacatedBlocks(was, now)
	if len(vacated) == 0 {
		return
	}
	if b.opt.Abort != nil {
		if err := b.opt.Abort(goneFrom(vacated, now)); err != nil {
			b.log.Warn("the host's connections to removed nodes not ended", "err", err)
		}
	}
	b.cutVacated(vacated, now)
	b.followUps = append(b.followUps, followUp{due: time.Now().Add(replyGrace), vacated: vacated})
}

// vacatedBlocks returns the blocks that their nodes no longer have.
func vacatedBlocks(was, now *state.View) (vacated []netip.Prefix) {
	for i := range was.Nodes {
		node := now.NodeByID(was.Nodes[i].ID)
		for _, block := range was.Nodes[i].Blocks {
			n := now.Network(block.Network)
			if n == nil || node != nil && slices.Contains(node.Blocks, block) {
				continue
			}
			vacated = append(vacated, block.Prefix, block.Twin(&n.Network))
		}
	}
	return vacated
}

// cutVacated spares the flows that were translated to such a block: LB.end resets their clients.
func (b *LB) cutVacated(blocks []netip.Prefix, v *state.View) {
	if len(blocks) == 0 {
		return
	}
	gone := goneFrom(blocks, v)
	n, err := b.opt.Flows.Cut(nil, func(_ uint8, src, dst, target netip.AddrPort) bool {
		return gone(src.Addr()) || dst == target && gone(target.Addr())
	})
	if err != nil {
		b.log.Warn("flows of removed nodes not ended", "err", err)
	}
	if n > 0 || err != nil {
		b.forgetShortcuts()
	}
}

// goneFrom selects the addresses of some blocks that no other node has taken.
func goneFrom(blocks []netip.Prefix, v *state.View) func(netip.Addr) bool {
	return func(a netip.Addr) bool { return spec.Within(a, blocks) && unrouted(v, a) }
}

// unrouted reports whether an address of a routed network belongs to no node, as after its node has left. A packet to
// it would take the host's default route.
func unrouted(v *state.View, a netip.Addr) bool {
	at := slices.IndexFunc(v.Networks, func(n state.NetworkView) bool {
		return !n.Local() && !n.Segment() && !n.AddressesOnly && spec.Within(a, n.Ranges())
	})
	if at < 0 || v.WorkloadAt(a) != nil {
		return false
	}
	n := &v.Networks[at]
	for i := range v.Nodes {
		for _, b := range v.Nodes[i].Blocks {
			if b.Network == n.Name && (b.Prefix.Contains(a) || b.Twin(&n.Network).Contains(a)) {
				return false
			}
		}
	}
	return true
}
