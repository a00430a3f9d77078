package state

import (
	"net/netip"
	"slices"
)

// DHCPLAN is a LAN on which a node is one of the DHCP servers.
type DHCPLAN struct {
	Network    string
	DNSAddress netip.Addr // that the node may hold; invalid: none
}

// ServesDHCP reports whether the node is one of the DHCP servers of a LAN.
func (n *NodeView) ServesDHCP(network string) bool {
	return n.Refused == "" && slices.ContainsFunc(n.DHCP, func(l DHCPLAN) bool { return l.Network == network })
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
