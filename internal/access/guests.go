package access

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// GuestLAN is a LAN whose machines get DNS without the names of other networks.
type GuestLAN struct {
	Network string
	Subnets []netip.Prefix // its range, and the IPv6 subnets of its link
	Clients []netip.Prefix // the same without those on which a rule of the operator decides
	// Bridge is set if the host has no IPv4 address on that link. Nothing but DNS may enter there.
	Bridge string
}

// GuestOf returns the network whose guest a client is, or "".
func (c *Clients) GuestOf(a netip.Addr) string {
	for _, g := range c.Guests {
		if spec.Within(a, g.Clients) && !c.IsNode(a) {
			return g.Network
		}
	}
	return ""
}

// withGuests returns the rules with one that denies each LAN with `guest`.
func (rules ruleList) withGuests(v *state.View) (all ruleList) {
	for i := range v.Networks {
		if n := &v.Networks[i]; n.Guest {
			var r state.TrustRule
			r.Prefix, r.Deny = n.Prefix.Masked(), true
			all = append(all, r)
		}
	}
	all = append(all, rules...)
	slices.SortStableFunc(all, func(a, b state.TrustRule) int { return a.Prefix.Bits() - b.Prefix.Bits() })
	return all
}

// findGuests sets Guests. rules are those of the operator.
func (c *Clients) findGuests(v *state.View, addrs []Address, rules ruleList) {
	for i := range v.Networks {
		n := &v.Networks[i]
		rule := rules.covering(n.Prefix)
		admitted := rule != nil && !rule.Deny && (!n.Guest || rule.Prefix.Bits() == n.Prefix.Bits())
		if admitted || !n.Guest && !detached(v, n, addrs) {
			continue
		}
		g, link := GuestLAN{Network: n.Name, Subnets: []netip.Prefix{n.Prefix.Masked()}}, linkOf(c.Subnets, n)
		for j := range c.Subnets {
			s := &c.Subnets[j]
			if s.Interface == link && s.Prefix.Addr().Is6() {
				g.Subnets = append(g.Subnets, s.Prefix)
			}
			if rule == nil && slices.Contains(g.Subnets, s.Prefix) {
				s.Why = "guest LAN"
			}
		}
		var decided []netip.Prefix
		for _, r := range rules {
			if slices.ContainsFunc(g.Subnets, func(p netip.Prefix) bool { return word.Inside(r.Prefix, p) }) {
				decided = append(decided, r.Prefix)
			}
		}
		if rule == nil || !rule.Deny {
			g.Clients = Set(g.Subnets, decided...).Prefixes()
		}
		if !hasIPv4(addrs, n.DNSBridge()) {
			g.Bridge = n.DNSBridge()
		}
		c.Guests = append(c.Guests, g)
	}
}

// detached reports whether nodes are on a LAN only to serve its DHCP and DNS: none of its servers has an address there,
// and it has no peer.
func detached(v *state.View, n *state.NetworkView, addrs []Address) bool {
	if n.DNSBridge() == "" || len(v.OwnLAN(n).DNSAddrs()) == 0 || len(n.Peers) > 0 || hasIPv4(addrs, n.DNSBridge()) {
		return false
	}
	for i := range v.Nodes {
		node := &v.Nodes[i]
		r, _ := node.Resolver(n.Name)
		if node.ServesDHCP(n.Name) && (len(r.Subnets) > 0 || slices.ContainsFunc(node.HostAddrs(), n.Prefix.Contains)) {
			return false
		}
	}
	return !slices.ContainsFunc(v.Networks, func(o state.NetworkView) bool { return slices.Contains(o.Peers, n.Name) })
}

func hasIPv4(addrs []Address, link string) bool {
	return slices.ContainsFunc(addrs, func(a Address) bool {
		return a.Interface == link && a.Prefix.Addr().Is4() && a.Prefix.Addr().IsGlobalUnicast()
	})
}

// linkOf returns the interface that leads to a LAN.
func linkOf(subnets []api.Subnet, n *state.NetworkView) string {
	for _, s := range subnets {
		if word.Inside(n.Prefix, s.Prefix) {
			return s.Interface
		}
	}
	return n.BridgeName()
}
