package ipam

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Unreservable returns why a network's own settings let nobody have an address even by a reservation, or "".
func Unreservable(v *state.View, n spec.Network, a netip.Addr) string {
	if n.OnLAN() { // see takeAnywhere
		n.First, n.Last = netip.Addr{}, netip.Addr{}
	}
	block := n.Prefix // until a block is opened its size is not known, since a node may pin it
	if s, ok := n.SubnetOf(a); ok && n.Local() {
		block = s.Prefix
	}
	for i := 0; !n.Local() && !n.OnLAN() && i < len(v.Nodes); i++ {
		blocks := v.Nodes[i].Blocks
		if j := slices.IndexFunc(blocks, func(b state.Block) bool {
			return b.Network == n.Name && b.Prefix.Contains(a)
		}); j >= 0 {
			block = blocks[j].Prefix
		}
	}
	return never(&n, a, block.Masked())
}
