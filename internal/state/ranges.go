package state

import (
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// A network has several ranges while its range is changed: Nodefiles change one after
// the other, and workloads keep their addresses until they restart.

// Ranges returns all ranges of the network, of both IP versions.
func (n *NetworkView) Ranges() []netip.Prefix {
	return slices.DeleteFunc(append([]netip.Prefix{n.Prefix, n.Prefix6}, n.Others...),
		func(p netip.Prefix) bool { return !p.IsValid() })
}

// HasIPv6 reports whether the network has IPv6.
func (n *NetworkView) HasIPv6() bool {
	return slices.ContainsFunc(n.Ranges(), func(p netip.Prefix) bool { return p.Addr().Is6() })
}

// Has reports whether an address lies in a range of the network.
func (n *NetworkView) Has(a netip.Addr) bool { return spec.Within(a, n.Ranges()) }

// Routers returns the gateways that this node's bridge has besides those of Subnets: the ones
// that all nodes have on an Ethernet segment.
func (n *NetworkView) Routers() (out []netip.Addr) {
	for _, s := range n.Subnets() {
		if r := n.Router(s.Prefix); n.Ethernet() && r.IsValid() && r != s.Gateway && !slices.Contains(out, r) {
			out = append(out, r)
		}
	}
	return out
}

// Subnets returns the blocks that this node's bridge serves and their IPv6 twins, those of
// former ranges last.
func (n *NetworkView) Subnets() []spec.Subnet {
	var out []spec.Subnet
	for _, p := range n.Dual(n.Own) {
		out = append(out, spec.Subnet{Prefix: p, Gateway: n.GatewayIn(p)})
	}
	return append(out, n.Former...)
}

// of returns a block as the other nodes see it: with the ranges that its node names.
func (b *Block) of(n *spec.Network) Block {
	out := *b
	if !b.Former() && n != nil {
		out.Range, out.Range6 = n.Prefix, n.Prefix6
	}
	return out
}

// addRanges fills in Former and Others. Nodes are those of the view, and defs the
// network as the nodes define it.
func (n *NetworkView) addRanges(nodes []NodeView, defs networkScopes) {
	var found []netip.Prefix
	if n.Local() {
		found = slices.Clone(n.Own)
	}
	for i := range nodes {
		node := &nodes[i]
		def := defs[node.ID]
		shared := !n.Local() && (def == nil || !def.Local())
		if def != nil && shared {
			found = append(found, def.Prefix, def.Prefix6)
		}
		first, _ := slices.BinarySearchFunc(node.Blocks, n.Name, func(b Block, name string) int {
			return strings.Compare(b.Network, name)
		})
		for j := first; j < len(node.Blocks) && node.Blocks[j].Network == n.Name; j++ {
			b := &node.Blocks[j]
			if !b.Former() || !node.Self && !shared {
				continue
			}
			found = append(found, b.Range, b.Range6)
			if !node.Self {
				continue
			}
			n.Former = append(n.Former, spec.Subnet{Prefix: b.Prefix, Gateway: b.Gateway})
			if p := b.Twin(nil); p.IsValid() {
				n.Former = append(n.Former, spec.Subnet{Prefix: p, Gateway: spec.Twin(b.Range, b.Range6, b.Gateway)})
			}
		}
	}
	slices.SortFunc(found, netip.Prefix.Compare)
	for _, p := range slices.Compact(found) {
		// A range with the address of a node is a mistake in one Nodefile: used here, it
		// would cut this node off.
		has := func(x NodeView) bool { return p.Contains(x.Advertise) || p.Contains(x.Underlay) }
		if p.IsValid() && p != n.Prefix && p != n.Prefix6 && !slices.ContainsFunc(nodes, has) {
			n.Others = append(n.Others, p)
		}
	}
}
