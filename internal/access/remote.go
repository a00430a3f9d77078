package access

import (
	"bytes"
	"net/netip"
	"slices"
	"sync"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// OfSites are the ranges that the internet does not route.
var OfSites = append(prefixes("100.64.0.0/10"), Private...)

// RemoteLANs returns the LANs and single addresses of other nodes that outsiders cannot reach by the internet, without
// this node's subnets. The caller must not change them.
func (c *Clients) RemoteLANs() []netip.Prefix { return c.remote() }

// remoteLANs lists them at the first call, because only the packet rules need them.
func remoteLANs(v *state.View, own []api.Subnet) func() []netip.Prefix {
	id, nodes := v.Self, v.Nodes // the result outlives the view, and must not keep all of it in memory
	return sync.OnceValue(func() []netip.Prefix {
		members := state.NewView(state.View{Self: id, Nodes: nodes}, nil, nil)
		var holes, all, inside []netip.Prefix
		for _, s := range own {
			holes = append(holes, s.Prefix)
		}
		for i := range members.Nodes {
			n := &members.Nodes[i]
			for _, p := range sheltered(n) {
				all = append(all, p.Masked())
				// A provider's shared range may contain the LAN of a home.
				wider := func(q netip.Prefix) bool { return q.Bits() < p.Bits() && word.Inside(p.Masked(), q) }
				if slices.ContainsFunc(holes, wider) && !slices.Contains(holes, p.Masked()) && members.Apart(n, p.Addr()) {
					inside = append(inside, p.Masked())
				}
			}
		}
		var addrs []netip.Prefix
		if self := members.NodeByID(id); self != nil {
			for _, a := range self.HostAddrs() {
				addrs = append(addrs, Single(a))
			}
		}
		return Set(append(Set(all, holes...).Prefixes(), inside...), addrs...).Prefixes()
	})
}

// sheltered returns the addresses of a node that a router keeps from the internet, with the lengths of their LANs. As
// in judge, a global IPv6 prefix is one of them if its link has a private subnet and no public IPv4 address.
func sheltered(n *state.NodeView) (out []netip.Prefix) {
	atHome := func(mac []byte) bool {
		private := false
		for _, l := range n.LANs {
			a := l.Addr.Addr()
			if !bytes.Equal(l.MAC, mac) {
				continue
			}
			if a.Is4() && !state.OfSite(a) {
				return false
			}
			private = private || a.IsPrivate()
		}
		return private
	}
	for _, l := range n.LANs {
		if a := l.Addr.Addr(); state.OfSite(a) || a.Is6() && atHome(l.MAC) {
			out = append(out, l.Addr)
		}
	}
	for _, a := range n.HostAddrs() {
		switch {
		case slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Addr() == a }):
		case state.OfSite(a):
			out = append(out, Single(a))
		case a.Is6() && n.Advertise.IsPrivate(): // DHCPv6 assigns no prefix length
			out = append(out, netip.PrefixFrom(a, 64))
		}
	}
	return out
}
