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

// link sums up the subnets of one interface.
type link struct {
	private bool
	public  bool // it has an IPv4 address that is not private, so its private ranges may be a provider's
	denied  bool // a rule denies its IPv4 subnet
}

func linksOf(subnets []api.Subnet, rules ruleList) map[string]link {
	links := map[string]link{}
	for _, s := range subnets {
		l, rule, is4 := links[s.Interface], rules.covering(s.Prefix), s.Prefix.Addr().Is4()
		denied := rule != nil && rule.Deny
		l.denied = l.denied || denied && is4
		l.private = l.private || !denied && isPrivate(s.Prefix)
		l.public = l.public || is4 && !isPrivate(s.Prefix)
		links[s.Interface] = l
	}
	return links
}

// kindOf returns the kind of a subnet's clients before the operator's rules, and the reason.
func (c *Clients) kindOf(s api.Subnet, l link) (Client, string) {
	is6 := s.Prefix.Addr().Is6()
	switch {
	case is6 && l.denied: // a home's IPv6 prefix changes too often for a rule
		return Denied, "its link has a denied IPv4 subnet"
	case slices.Contains(c.Docker, s.Interface) && c.Settings.DockerSetUp:
		return Container, "Docker's own network, after `runtime setup`"
	case slices.Contains(c.Docker, s.Interface):
		return Container, "Docker's own network"
	case isPrivate(s.Prefix) && l.public && !c.Settings.Mixed:
		return Neighbor, "its link has a public IPv4 address"
	case isPrivate(s.Prefix):
		return LAN, "private"
	case is6 && l.private && !l.public:
		return LAN, "its link has a private subnet"
	}
	return Neighbor, "public"
}

// paintSubnets paints the node's subnets and the LAN networks, and notes the verdict on each subnet.
func (c *Clients) paintSubnets(p *painter, v *state.View, rules ruleList, addrs []Address) {
	links := linksOf(c.Subnets, rules)
	var byKind [numClients][]netip.Prefix
	for i := range c.Subnets {
		s := &c.Subnets[i]
		kind, why := c.kindOf(*s, links[s.Interface])
		if kind == Neighbor && isPresumed(s.Prefix, addrs) {
			kind = Outsider
		}
		if rule := rules.covering(s.Prefix); rule != nil {
			kind = Trusted
			why = "rule " + rule.Key()
			if rule.Deny {
				kind = Denied
			}
		}
		byKind[kind] = append(byKind[kind], s.Prefix)
		s.Why = why
		s.Trusted = Decide(kind, PrivateRoutes, c.Settings).Allowed
		s.Routed = Decide(kind, Workloads, c.Settings).Allowed
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		ranges := Set(n.Ranges(), n.Withheld()...).Prefixes()
		if n.OnLAN() {
			byKind[LAN] = append(byKind[LAN], ranges...)
		} else if n.AddressesOnly {
			byKind[Workload] = append(byKind[Workload], ranges...)
		}
	}
	for _, kind := range []Client{Neighbor, LAN, Container, Workload, Denied} {
		p.paint(kind, byKind[kind]...)
	}
}

// isPresumed reports whether the host has only single addresses in an IPv6 subnet. Others there may be anyone's.
func isPresumed(subnet netip.Prefix, addrs []Address) bool {
	within := func(a Address) bool { return subnet.Contains(a.Prefix.Addr()) }
	spans := func(a Address) bool { return within(a) && !a.Prefix.IsSingleIP() }
	return subnet.Addr().Is6() && slices.ContainsFunc(addrs, within) && !slices.ContainsFunc(addrs, spans)
}

func isPrivate(p netip.Prefix) bool { return p.Addr().IsPrivate() && spec.Last(p).IsPrivate() }
