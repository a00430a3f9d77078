package rules

import (
	"net/netip"
	"slices"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// boundary turns the verdicts of package access into the data of the packet rules.
func boundary(v *state.View, h *Host) filter.Boundary {
	c := h.Clients
	if c == nil {
		return filter.Boundary{}
	}
	nics := nicsOf(v, h)
	b := filter.Boundary{Underlay: h.Local.UnderlayDev, Containers: c.Docker, Guests: guestLANs(v, h),
		Transit: transit(v, h, nics), Tunnels: tunnels(v, h)}
	addClients(&b, v, h)
	if b.Masqueraded = c.Masqueraded(); len(b.Masqueraded) > 0 {
		for _, a := range v.FloatingAddrs(state.RoleIngress | state.RoleDNS) {
			b.Floating = append(b.Floating, access.Single(a))
		}
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.Overlay == spec.OverlayRoutes || n.Overlay == spec.OverlayAuto || n.Phase == state.PhaseCarry {
			b.Plain = append(b.Plain, n.Ranges()...)
		} else if tunnel := h.Plan.Tunnel(n.Name); tunnel != "" {
			for _, p := range n.Ranges() {
				b.Routes = append(b.Routes, nft.Route{Device: tunnel, Prefix: p})
			}
		}
	}
	for _, a := range c.Own {
		b.Host = append(b.Host, access.Single(a))
	}
	for _, s := range c.Subnets {
		b.Host = append(b.Host, s.Prefix)
		if _, attached := h.Local.Devices[s.Interface]; attached {
			b.Routes = append(b.Routes, nft.Route{Device: s.Interface, Prefix: s.Prefix})
		}
		if slices.Contains(c.Docker, s.Interface) {
			b.OfContainers = append(b.OfContainers, s.Prefix)
		}
		switch {
		case !slices.Contains(c.Edges, s.Interface):
			b.Inner = append(b.Inner, s.Prefix)
		case s.Interface == b.Underlay || slices.Contains(namesOf(nics), s.Interface):
			b.Edges = append(b.Edges, s.Interface) // a VPN vouches for its source addresses
		}
	}
	b.Remote, b.OffEdges = lanAddrs(v, c, &b)
	for _, all := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		b.Routes = append(b.Routes, nft.Route{Device: b.Underlay, Prefix: netip.PrefixFrom(all, 0)})
	}
	return b
}

// addClients sets the fields that say who reaches workloads and VIPs.
func addClients(b *filter.Boundary, v *state.View, h *Host) {
	c := h.Clients
	// Another chain keeps workloads in their internal network.
	trusted := access.Set(slices.Concat(c.Allowed(access.LANAddresses).Prefixes(), c.Internal))
	if access.IsEveryone(trusted) {
		return
	}
	b.Trusted = trusted.Prefixes()
	b.AtEdges = c.AtEdges
	b.Reported = c.Nearby().Prefixes()
	if v.Trust.KeepEstablished {
		b.Established = c.BeforeUpgrade().Allowed(access.Workloads).Prefixes()
	}

	limited := access.Set(c.Allowed(access.LANAddresses).Prefixes(), c.Allowed(access.Workloads).Prefixes()...).Prefixes()
	if len(limited) == 0 {
		return
	}
	ungranted := func(d access.Destination, to []netip.Prefix) {
		from := access.Set(limited, c.Granted(d).Prefixes()...)
		b.Ungranted = append(b.Ungranted, filter.Pair{From: from.Prefixes(), To: to})
	}
	resolvers := []netip.Prefix{access.Single(h.Local.Resolver), access.Single(h.Local.Resolver6)}
	b.Ungranted = []filter.Pair{{To: resolvers}} // the DNS server judges these clients
	for i := range v.Networks {
		if n := &v.Networks[i]; !n.OnLAN() {
			ungranted(access.Destination{Network: &n.Network}, n.Ranges())
		}
	}
	ungranted(access.Destination{VIP: true},
		append([]netip.Prefix{h.Local.ServiceRange, h.Local.ServiceRange6}, v.OtherServiceRanges()...))
	if v.Encryption.Phase != state.PhaseOff {
		ungranted(access.Destination{}, []netip.Prefix{state.AliasRange, state.AliasRange6})
	}
	b.ByBackend = c.ByBackend().Prefixes()
}

// tunnels returns the networks' VXLANs, with their senders besides the nodes. The members of a group are known only by
// their link, and send to this node's own address once they have learned it.
func tunnels(v *state.View, h *Host) (list []filter.Tunnel) {
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.Local() || !n.Encapsulates() {
			continue
		}
		t := filter.Tunnel{Port: n.TunnelPort(), VNI: n.TunnelID, Group: n.Group}
		for _, a := range n.Remotes {
			t.Senders = append(t.Senders, access.Single(a))
		}
		if n.Group.IsValid() {
			t.Senders = slices.Concat(t.Senders, h.Local.OnLink, h.Clients.OfKind(access.Trusted).Prefixes())
		}
		same := func(o filter.Tunnel) bool { return o.Port == t.Port && o.VNI == t.VNI }
		if !slices.ContainsFunc(list, same) { // the overlay reports the clash
			list = append(list, t)
		}
	}
	return list
}

// lanAddrs returns filter.Boundary.Remote and OffEdges. b has its edges and inner subnets.
func lanAddrs(v *state.View, c *access.Clients, b *filter.Boundary) (remote, offEdges []netip.Prefix) {
	self, spans := v.NodeByID(v.Self), v.SpansSites()
	if self == nil || b.Trusted == nil || !spans && len(c.Edges) == 0 {
		return nil, b.Inner // untrusted clients arrive only by the routes of the site's own routers
	}
	var attracted []netip.Prefix
	for _, claim := range self.Provider {
		if claim.External() {
			attracted = append(attracted, claim.Prefix)
		}
	}
	remote = c.RemoteLANs()
	if attracted != nil {
		remote = access.Set(remote, attracted...).Prefixes()
	}
	// A private address on no LAN is one that a site's router sends to its nodes. A provider's router does not.
	exposed := false
	here := slices.Concat(attracted, bgpAddrs(v, self.Speaker))
	for _, s := range c.Subnets {
		if slices.Contains(b.Edges, s.Interface) {
			here = append(here, s.Prefix)
			exposed = exposed || !s.Trusted && (s.Prefix.Addr().Is4() || s.Prefix.Contains(self.Advertise))
		}
	}
	if !spans || !exposed {
		return remote, b.Inner
	}
	return remote, slices.Concat(b.Inner, access.Set(access.OfSites, here...).Prefixes())
}

func guestLANs(v *state.View, h *Host) (out filter.GuestLANs) {
	for _, g := range h.Clients.Guests {
		if g.Bridge != "" && g.Bridge != h.Local.UnderlayDev {
			out.Bridges, out.Subnets = append(out.Bridges, g.Bridge), append(out.Subnets, g.Subnets...)
		}
	}
	floating := v.OwnDNSAddrs6()
	for i := range v.Networks {
		floating = append(floating, v.OwnLAN(&v.Networks[i]).DNSAddrs()...)
	}
	for _, a := range floating {
		if !slices.Contains(h.Addrs, a) { // a mistake must not close an address of the host
			out.DNS = append(out.DNS, access.Single(a))
		}
	}
	return out
}
