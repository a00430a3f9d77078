package state

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"nodenet/spec/word"
)

// SplitEndpointName parses an entry of WireGuard.Names.
func SplitEndpointName(s string) (host string, port uint16, err error) {
	host, number, err := net.SplitHostPort(s)
	if err == nil {
		port, err = word.Port(number)
	}
	if err == nil {
		host, err = word.Domain(host)
	}
	if err != nil {
		return "", 0, fmt.Errorf("endpoint %q: want NAME:PORT", s)
	}
	return host, port, nil
}

// Translated returns the public addresses that a router translates to the node's advertised address, as a cloud's 1:1
// NAT does. No interface of the node has them, so their packets arrive for Advertise. n may be nil.
func (n *NodeView) Translated() []netip.Addr {
	if n == nil {
		return nil
	}
	addrs := slices.Clone(n.Public)
	for _, c := range n.Provider {
		if c.Kind == ClaimNAT {
			addrs = append(addrs, c.Prefix.Addr())
		}
	}
	if n.WireGuard != nil {
		for _, e := range n.WireGuard.Public {
			addrs = append(addrs, e.Addr())
		}
	}
	if len(addrs) == 0 {
		return nil
	}
	own := n.HostAddrs()
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(addrs), func(a netip.Addr) bool {
		return a.BitLen() != n.Advertise.BitLen() || slices.Contains(own, a)
	})
}

// Arrival returns the destination that a packet for an address has when it reaches the node. n may be nil.
func (n *NodeView) Arrival(a netip.Addr) netip.Addr {
	if slices.Contains(n.Translated(), a) {
		return n.Advertise
	}
	return a
}

// Arrives reports whether packets for one of some addresses reach the node with the destination to. n may be nil.
func (n *NodeView) Arrives(addrs []netip.Addr, to netip.Addr) bool {
	return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a == to || n.Arrival(a) == to })
}
