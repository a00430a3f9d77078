package state

import (
	"net/netip"
	"slices"

	"nodenet/spec/word"
)

// FeatureShortcut is that of the nodes that maintain WireGuard.Shortcut. An older version leaves that field as it
// finds it.
const FeatureShortcut = "wireguard-shortcut"

func (n *NodeView) hasShortcut() bool {
	return n != nil && n.WireGuard != nil && n.WireGuard.Shortcut && !n.Refused() &&
		slices.Contains(n.Features, FeatureShortcut)
}

// ShortcutBlocks returns the blocks of a node, and their IPv6 twins, whose packets may cross WireGuard without VXLAN.
// There are none unless both that node and this one accept such packets. Segments need their Ethernet headers.
func (v *View) ShortcutBlocks(n *NodeView) (blocks []Block) {
	if !n.hasShortcut() || !v.NodeByID(v.Self).hasShortcut() {
		return nil
	}
	for i := range n.Blocks {
		b := &n.Blocks[i]
		network := v.Network(b.Network)
		if network == nil || network.Phase < PhaseCarry || network.Ethernet() {
			continue
		}
		for _, p := range []netip.Prefix{b.Prefix.Masked(), b.Twin(&network.Network)} {
			inside := func(r netip.Prefix) bool { return word.Inside(p, r) }
			// WireGuard would take these addresses from their peers.
			taken := p.Overlaps(v.Encryption.Range) || p.Overlaps(v.DeviceRange)
			if p.IsValid() && !taken && slices.ContainsFunc(network.Ranges(), inside) {
				blocks = append(blocks, Block{Network: b.Network, Prefix: p})
			}
		}
	}
	return blocks
}
