package overlay

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// NextHop is the next hop by which packets reach another node with their addresses unchanged.
type NextHop struct {
	Via netip.Addr
	Dev string // a tunnel; empty: Via is on a LAN of this node
}

// CarrierHop returns the next hop to a node for packets to an address in its state.Node.Carries. Zero: the two nodes
// share neither a tunnel nor a LAN.
func CarrierHop(v *state.View, node *state.NodeView, to netip.Addr) NextHop {
	if n := carrierNetwork(v, node); n != nil {
		return NextHop{Via: carrierVia(node.ID, to), Dev: TunnelName(n.Name)}
	}
	for _, lan := range node.LANs {
		if a := lan.Addr.Addr(); a.BitLen() == to.BitLen() && v.NodeByID(v.Self).LANOf(a).IsValid() {
			return NextHop{Via: a}
		}
	}
	return NextHop{}
}

// CarrierMTU returns the smallest MTU of the tunnels; 0: there is none.
func (p *Plan) CarrierMTU(v *state.View) (least int) {
	for i := range p.Networks {
		mtu := p.Networks[i].MTU
		if n := v.Network(p.Networks[i].Name); n != nil && n.Encapsulates() && (least == 0 || mtu < least) {
			least = mtu
		}
	}
	return least
}

// CarrierDevices returns a pattern for the devices by which the packets of other nodes' hops arrive; empty: any device.
func CarrierDevices(v *state.View) string {
	if slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return carrierNetwork(v, &n) == nil }) ||
		slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool { return n.Ethernet() }) { // by its bridge
		return ""
	}
	return tunnelPrefix + "*"
}

// carrierNetwork returns the network whose tunnel leads to a node, or nil. Encrypted ones come first, then those in
// which the node has a block: Nodefiles may differ.
func carrierNetwork(v *state.View, node *state.NodeView) (best *state.NetworkView) {
	has := func(n *state.NetworkView) bool {
		return slices.ContainsFunc(node.Blocks, func(b state.Block) bool { return b.Network == n.Name })
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.Encapsulates() && slices.Contains(node.TunnelPorts, n.TunnelPort()) && End(n, node).IsValid() &&
			(best == nil || n.Phase > best.Phase || n.Phase == best.Phase && has(n) && !has(best)) {
			best = n
		}
	}
	return best
}

// carrierVia returns a next hop on a tunnel. nftables needs one of the packet's IP version with a route by that device,
// which the underlay address cannot have. So IPv4 takes one of the reserved range 252.0.0.0/7. No packet contains it.
func carrierVia(node state.NodeID, to netip.Addr) netip.Addr {
	if to.Is6() {
		return linkLocal(node)
	}
	m := node.VTEPMAC()
	return netip.AddrFrom4([4]byte{252 | m[2]&1, m[3], m[4], m[5]})
}

// toCarrier plans what CarrierHop needs, and reports whether that uses the network's tunnel, and with IPv6.
func (d *deriver) toCarrier(n *state.NetworkView, node *state.NodeView) (used, used6 bool) {
	if len(node.Carries) == 0 || !d.l.Underlay.IsValid() || carrierNetwork(d.v, node) != n {
		return false, false
	}
	dev := TunnelName(n.Name)
	via := carrierVia(node.ID, netip.IPv4Unspecified())
	route := func(a netip.Addr, metric uint32, leastMTU int) {
		d.p.Routes = append(d.p.Routes, Route{Prefix: netip.PrefixFrom(a, a.BitLen()), Dev: dev, Metric: metric,
			Network: n.Name, MTU: d.pathMTU(&Route{Network: n.Name, Node: node.ID, Name: node.Name, How: ViaTunnel}, leastMTU)})
	}
	route(via, 0, 0)
	d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: dev, Addr: via, MAC: node.ID.VTEPMAC().String()})
	// A host without an IPv6 address may have it switched off, and would refuse the route.
	self := d.v.NodeByID(d.l.Self)
	used6 = slices.ContainsFunc(node.Carries, func(p netip.Prefix) bool { return p.Addr().Is6() }) &&
		d.mtu(n) >= minMTU6 && (n.HasIPv6() || self != nil && slices.ContainsFunc(self.HostAddrs(), netip.Addr.Is6))
	if used6 {
		route(linkLocal(node.ID), metric6, minMTU6)
	}
	return true, used6
}
