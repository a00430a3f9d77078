package access

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// subnetsOf returns the subnets outside the cluster that a node is attached to or serves, and its addresses in them.
func subnetsOf(v *state.View, addrs []Address) (subnets []api.Subnet, own []netip.Addr) {
	for _, a := range addrs {
		p, ip := a.Prefix.Masked(), a.Prefix.Addr()
		if !ip.IsGlobalUnicast() || ofCluster(v, a) {
			continue
		}
		own = append(own, ip)
		if ip.Is6() && p.IsSingleIP() { // DHCPv6 assigns no prefix length (RFC 8415)
			p = netip.PrefixFrom(ip, 64).Masked()
		}
		if s := (api.Subnet{Interface: a.Interface, Prefix: p}); a.Interface != "lo" && !slices.Contains(subnets, s) {
			subnets = append(subnets, s)
		}
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.OnLAN() && !slices.ContainsFunc(subnets, func(s api.Subnet) bool { return word.Inside(n.Prefix, s.Prefix) }) {
			subnets = append(subnets, api.Subnet{Interface: n.BridgeName(), Prefix: n.Prefix.Masked()})
		}
		s := api.Subnet{Interface: linkOf(subnets, n), Prefix: n.DNSPrefix6()}
		if s.Prefix.IsValid() && !slices.Contains(subnets, s) {
			subnets = append(subnets, s)
		}
	}
	return subnets, own
}

// ofCluster reports whether an address is one that nodenet has assigned to the node.
func ofCluster(v *state.View, a Address) bool {
	ip := a.Prefix.Addr()
	if self := v.NodeByID(v.Self); self != nil && a.Prefix.IsSingleIP() && self.ServiceRange6.Contains(ip) {
		return true
	}
	for i := range v.Networks {
		if n := &v.Networks[i]; !n.OnLAN() && n.Has(ip) && (a.Interface == n.Device() || a.Prefix.IsSingleIP()) {
			return true
		}
	}
	return v.Encryption.Phase != state.PhaseOff && v.Encryption.Range.Contains(ip)
}

// isUplink reports whether a subnet is a provider's single address with an on-link gateway. It contains only the node,
// but the link has neighbours. The single address of a VPN is neither public nor the advertised one.
func isUplink(v *state.View, s api.Subnet) bool {
	self, a := v.NodeByID(v.Self), s.Prefix.Addr()
	return s.Prefix.IsSingleIP() && (!state.OfSite(a) || self != nil && self.Advertise == a)
}

// judge decides on each subnet. It returns the IPv6 subnets that lose their trust with the IPv4 subnet of their link,
// since a home's IPv6 prefix changes too often for a rule.
func judge(subnets []api.Subnet, rules ruleList) (denied []netip.Prefix) {
	type link struct{ private, public, denied bool }
	links := map[string]link{}
	for _, s := range subnets {
		l, rule, is4 := links[s.Interface], rules.covering(s.Prefix), s.Prefix.Addr().Is4()
		switch {
		case rule != nil && rule.Deny:
			l.denied = l.denied || is4
		case isPrivate(s.Prefix):
			l.private = true
		case is4:
			l.public = true
		}
		links[s.Interface] = l
	}
	for i := range subnets {
		s := &subnets[i]
		l, rule, is6 := links[s.Interface], rules.covering(s.Prefix), s.Prefix.Addr().Is6()
		switch {
		case rule != nil:
			s.Trusted, s.Why = !rule.Deny, "rule "+rule.Key()
		case is6 && l.denied:
			s.Why, denied = "its link has a denied IPv4 subnet", append(denied, s.Prefix)
		case isPrivate(s.Prefix):
			s.Trusted, s.Why = true, "private"
		case is6 && l.private && !l.public:
			s.Trusted, s.Why = true, "its link has a private subnet"
		default:
			s.Why = "public"
		}
	}
	return denied
}

func isPrivate(p netip.Prefix) bool { return p.Addr().IsPrivate() && spec.Last(p).IsPrivate() }

// covering returns the rule that decides on a whole subnet, or nil.
func (rules ruleList) covering(p netip.Prefix) *state.TrustRule {
	for i, r := range slices.Backward(rules) {
		if word.Inside(p, r.Prefix) {
			return &rules[i]
		}
	}
	return nil
}
