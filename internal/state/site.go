package state

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec/word"
)

// A private address has a meaning only at its site, and two sites may use the same one. Sites have no records. Nodes
// are at the same site if they have the same LAN and, where NAT is involved, the same router.

// sharedSpace is for carrier-grade NAT (RFC 6598).
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// OfSite reports whether the internet does not route an address.
func OfSite(a netip.Addr) bool { return a.IsPrivate() || sharedSpace.Contains(a) }

func (n *NodeView) behindNAT() bool { return n.WireGuard != nil && n.WireGuard.NAT }

// SpansSites reports whether the cluster is encrypted and its nodes are not all in one private, routed network.
func (v *View) SpansSites() bool {
	return v.Encryption.Phase != PhaseOff && len(v.Nodes) > 1 &&
		slices.ContainsFunc(v.Nodes, func(n NodeView) bool {
			return n.behindNAT() || !OfSite(n.Advertise) || IsPublic(n.Underlay)
		})
}

// isOwnSite reports whether an address is a node's own public one. The subnet around it is no site, because the
// provider's switch would see the packets. A global IPv6 address at home or in a private cluster is on an ordinary LAN.
// A node of the baseline translates no alias for such an address.
func (v *View) isOwnSite(n *NodeView, a netip.Addr) bool {
	if n == nil || !IsPublic(a) || !n.hasAddr(a) || !n.encryptsPublicPaths() {
		return false
	}
	return a.Is4() || !n.behindNAT() && v.sites == sitesInferred
}

// addrsIn returns the node's addresses on LANs that overlap a prefix.
func (n *NodeView) addrsIn(p netip.Prefix) (out []netip.Prefix) {
	for _, l := range n.LANs {
		if l.Addr.Overlaps(p) {
			out = append(out, l.Addr)
		}
	}
	return out
}

// sameRouter reports whether two nodes are known to have one default gateway, which may be one of them.
func sameRouter(a, b *NodeView) bool {
	routes := func(router, n *NodeView) bool {
		return slices.ContainsFunc(router.LANs, func(l LAN) bool { return len(l.MAC) > 0 && bytes.Equal(l.MAC, n.Router) })
	}
	// Some clouds, and VRRP, use one MAC at all sites.
	return a.Advertise != b.Advertise && (len(a.Router) > 0 && bytes.Equal(a.Router, b.Router) || routes(a, b) || routes(b, a))
}

// sharesLAN reports whether node b is on the LAN that node a has in a prefix.
func sharesLAN(a, b *NodeView, p netip.Prefix) bool {
	own, other := a.addrsIn(p), b.addrsIn(p)
	return a.ID == b.ID || len(other) > 0 && !slices.Equal(own, other) && (!a.behindNAT() && !b.behindNAT() || sameRouter(a, b))
}

// Site has the nodes that reach some addresses without the tunnel.
type Site struct {
	Members []*NodeView // sorted by name; none: no node has these addresses on a LAN, and no node was named
	// Problem says why the site is not known. Members are then all nodes with such a LAN, at whatever site.
	Problem string
}

// SiteOf returns the site of a prefix. via is the name or the ID of a node there; empty: the only site with such a LAN.
func (v *View) SiteOf(p netip.Prefix, via string) (s Site) {
	var anchor *NodeView
	var all []*NodeView
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Refused() {
			continue
		}
		if all = append(all, n); len(n.addrsIn(p)) > 0 {
			s.Members = append(s.Members, n)
		}
		if via != "" && (n.Name == via || string(n.ID) == via) {
			anchor = n
		}
	}
	switch {
	case via == "":
		if i := slices.IndexFunc(s.Members, func(n *NodeView) bool { return !sharesLAN(s.Members[0], n, p) }); i >= 0 {
			s.Problem = fmt.Sprintf("%s and %s have this address on different LANs", s.Members[0].Name, s.Members[i].Name)
		}
	case anchor == nil:
		s.Problem = fmt.Sprintf("its node %s is no member of the cluster", word.Shown(via))
	case p.IsSingleIP() && v.isOwnSite(anchor, p.Addr()):
		s.Members = []*NodeView{anchor}
	case slices.Contains(s.Members, anchor):
		s.Members = slices.DeleteFunc(s.Members, func(n *NodeView) bool { return !sharesLAN(anchor, n, p) })
	default: // behind the site's router
		s.Members = slices.DeleteFunc(all, func(n *NodeView) bool { return n != anchor && !sameRouter(anchor, n) })
	}
	return s
}

// SiteFor is SiteOf for a stored setting.
func (v *View) SiteFor(p netip.Prefix, ref NodeRef) Site {
	if n := v.NodeOf(ref); n != nil && !n.Refused() {
		return v.SiteOf(p, string(n.ID))
	}
	s := v.SiteOf(p, "")
	if s.Problem != "" { // at all but one of the sites, another machine has the address
		s.Members = nil
	}
	s.Problem = v.NoNode(ref)
	return s
}

// Has reports whether a node is a member.
func (s Site) Has(id NodeID) bool {
	return slices.ContainsFunc(s.Members, func(n *NodeView) bool { return n.ID == id })
}

// Anchor returns the name by which a command on this node refers to the site.
func (s Site) Anchor() string {
	if i := slices.IndexFunc(s.Members, func(n *NodeView) bool { return n.Self }); i >= 0 {
		return s.Members[i].Name
	}
	if len(s.Members) == 0 || s.Problem != "" {
		return ""
	}
	return s.Members[0].Name
}

// gateways returns the members that can forward to an address, the best first. All nodes that agree on liveness get
// the same order.
func (v *View) gateways(s Site, to netip.Addr) []*NodeView {
	members := make(map[NodeID]bool, len(s.Members))
	for _, n := range s.Members {
		members[n.ID] = true
	}
	list := v.Ranked(to.String(), func(n *NodeView) bool { return members[n.ID] && (n.Serving() || n.Self) })
	rank := func(n *NodeView) int {
		switch {
		case !n.Available():
			return 2
		case slices.Contains(n.HostAddrs(), to):
			return 0
		}
		return 1
	}
	slices.SortStableFunc(list, func(a, b *NodeView) int { return rank(a) - rank(b) })
	return list
}

// Transit returns the network by whose tunnel two nodes exchange the packets of sites, or nil. Both need an address on
// it, or replies would not find the tunnel.
func (v *View) Transit(a, b *NodeView, v6 bool) *NetworkView {
	for i := range v.Networks {
		n := &v.Networks[i]
		on := func(b Block) bool { return b.Network == n.Name }
		if n.Phase >= PhaseCarry && ClosedToDevices(&n.Network) == "" && (!v6 || n.Prefix6.IsValid()) &&
			a != nil && b != nil && slices.ContainsFunc(a.Blocks, on) && slices.ContainsFunc(b.Blocks, on) {
			return n
		}
	}
	return nil
}

// ownRanges returns the addresses that mean the same on all nodes.
func (v *View) ownRanges() []netip.Prefix {
	out := []netip.Prefix{v.DeviceRange, v.Encryption.Range, AliasRange, AliasRange6}
	if self := v.NodeByID(v.Self); self != nil {
		out = append(out, self.ServiceRange, self.ServiceRange6)
	}
	out = append(out, v.KubernetesRanges...)
	for i := range v.Networks {
		if n := &v.Networks[i]; !n.OnLAN() && !n.AddressesOnly && !n.Local() {
			out = append(out, n.Ranges()...)
		}
	}
	return slices.DeleteFunc(out, func(p netip.Prefix) bool { return !p.IsValid() })
}

// Apart reports whether another node's private address is known to mean another machine on this node's LAN.
func (v *View) Apart(n *NodeView, a netip.Addr) bool {
	self := v.NodeByID(v.Self)
	return self != nil && !n.Self && len(self.addrsIn(netip.PrefixFrom(a, a.BitLen()))) > 0 &&
		(self.behindNAT() || n.behindNAT()) && len(self.Router) > 0 && len(n.Router) > 0 && !sameRouter(self, n)
}
