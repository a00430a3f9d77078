package state

import (
	"net/netip"
	"slices"

	"nodenet/spec"
)

// DHCPLAN is a LAN on which a node is one of the DHCP servers.
type DHCPLAN struct {
	Network                 string
	DNSAddress, DNSAddress6 netip.Addr // that the node may hold; invalid: none
	Attached                bool       // its bridge there has a carrier, with or without an address
}

// LANResolver is what a node needs to serve DNS on a LAN without an address of its own there.
type LANResolver struct {
	Network string         `cbor:"1,keyasint"`
	Addr    netip.Addr     `cbor:"2,keyasint,omitempty"` // allocated in place of a missing `dns_address`; invalid: none
	MAC     []byte         `cbor:"3,keyasint,omitempty"` // of the bridge; empty: it has no carrier
	Subnets []netip.Prefix `cbor:"4,keyasint,omitempty"` // IPv4 subnets in which the bridge has an address
}

// Resolver returns the node's entry for a network, if it has one. The node may be nil.
func (n *NodeView) Resolver(network string) (LANResolver, bool) {
	for i := 0; n != nil && i < len(n.Resolvers); i++ {
		if n.Resolvers[i].Network == network {
			return n.Resolvers[i], true
		}
	}
	return LANResolver{}, false
}

// MACs returns those of the node's interfaces to LANs.
func (n *Node) MACs() (out [][]byte) {
	for _, l := range n.LANs {
		out = append(out, l.MAC)
	}
	for _, r := range n.Resolvers {
		out = append(out, r.MAC)
	}
	return slices.DeleteFunc(out, func(mac []byte) bool { return len(mac) != 6 })
}

func (n *NodeView) dhcpLAN(nw *spec.Network) DHCPLAN {
	r, _ := n.Resolver(nw.Name)
	l := DHCPLAN{Network: nw.Name, DNSAddress: nw.DNSAddress, DNSAddress6: nw.DNSAddress6, Attached: len(r.MAC) > 0}
	if !l.DNSAddress.IsValid() && nw.Prefix.Contains(r.Addr) {
		l.DNSAddress = r.Addr
	}
	return l
}

// DNSAddrs returns the valid ones of the two addresses.
func (l DHCPLAN) DNSAddrs() []netip.Addr {
	return slices.DeleteFunc([]netip.Addr{l.DNSAddress, l.DNSAddress6}, func(a netip.Addr) bool { return !a.IsValid() })
}

// OwnLAN describes this node on one of its networks.
func (v *View) OwnLAN(nw *NetworkView) DHCPLAN { return v.NodeByID(v.Self).dhcpLAN(&nw.Network) }

// DNSBridge returns the bridge on which the node can serve DNS without an address; empty: the network is no LAN with
// DHCP, or its packets do not reach IP by its bridge.
func (n *NetworkView) DNSBridge() string {
	if !n.DHCP || !n.OnLAN() || n.Relayed() || n.HostBridge() && n.VLAN != 0 {
		return ""
	}
	return n.BridgeName()
}

// NeedsDNSAddress reports whether a node with an advertised address has to allocate one for the LAN's name server. A LAN
// without a gateway is isolated on purpose, and DNS would be a path out of it.
func (n *NetworkView) NeedsDNSAddress(advertise netip.Addr) bool {
	return n.DNSBridge() != "" && len(n.DNS) == 0 && !n.DNSAddress.IsValid() && !n.Prefix.Contains(advertise) &&
		(n.Gateway.IsValid() || n.Guest)
}

// ServesDHCP reports whether the node is one of the DHCP servers of a LAN.
func (n *NodeView) ServesDHCP(network string) bool {
	return !n.Refused() && slices.ContainsFunc(n.DHCP, func(l DHCPLAN) bool { return l.Network == network })
}

// AttachedAt returns the nodes with an attachment that asks DHCP for its address with a MAC.
func (v *View) AttachedAt(network, mac string) (nodes []NodeID) {
	if v.clients.len() == 0 {
		return nil
	}
	for x := range v.at(network, mac) {
		if !x.ref.lease {
			nodes = append(nodes, x.ref.owner)
		}
	}
	return nodes
}
