package rules

import (
	"net/netip"
	"slices"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// boundary describes the host's clients and LANs to the balancer.
func boundary(v *state.View, h *Host) lb.Boundary {
	c := h.Clients
	if c == nil {
		return lb.Boundary{}
	}
	b := lb.Boundary{Trusted: c.Forwarded, AtEdges: c.AtEdges, Underlay: h.Local.UnderlayDev,
		LANs: slices.Clone(access.Private), Guests: guestLANs(v, h)}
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
	nics := nicsOf(v, h)
	for _, s := range c.Subnets {
		b.Host, b.LANs = append(b.Host, s.Prefix), append(b.LANs, s.Prefix)
		if _, attached := h.Local.Devices[s.Interface]; attached {
			b.Routes = append(b.Routes, nft.Route{Device: s.Interface, Prefix: s.Prefix})
		}
		switch {
		case !slices.Contains(c.Edges, s.Interface):
			b.Inner = append(b.Inner, s.Prefix)
		case s.Interface == b.Underlay || slices.ContainsFunc(nics, func(n nic) bool { return n.name == s.Interface }):
			b.Edges = append(b.Edges, s.Interface) // a VPN vouches for its source addresses
		}
	}
	b.Remote, b.OffEdges = lanAddrs(v, c, &b)
	for _, all := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		b.Routes = append(b.Routes, nft.Route{Device: b.Underlay, Prefix: netip.PrefixFrom(all, 0)})
	}
	for _, in := range nics {
		for _, out := range nics {
			crossing := lb.Crossing{In: in.name, Out: out.name}
			switch {
			case in.name == out.name || in.joins(out):
			case len(in.networks) > 0 && len(out.networks) > 0 && !in.routed && !out.routed:
				b.Apart = append(b.Apart, crossing)
			default:
				for _, version := range nft.Versions {
					if v.Trust.Closed && !h.Router[version] || slices.Contains(c.Denied, in.name) {
						b.NoTransit[version] = append(b.NoTransit[version], crossing)
					}
				}
			}
		}
	}
	return b
}

// lanAddrs returns lb.Boundary.Remote and OffEdges. b has its edges and inner subnets.
func lanAddrs(v *state.View, c *access.Clients, b *lb.Boundary) (remote, offEdges []netip.Prefix) {
	self, spans := v.NodeByID(v.Self), v.SpansSites()
	if self == nil || c.Forwarded == nil || !spans && len(c.Edges) == 0 {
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

func guestLANs(v *state.View, h *Host) (out lb.GuestLANs) {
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

// nic is an Ethernet interface with other machines behind it. Bridges of containers and VMs are none.
type nic struct {
	name     string
	networks []*state.NetworkView // on its LAN
	routed   bool                 // the host is that LAN's router by its own settings, so its own firewall decides
}

func nicsOf(v *state.View, h *Host) (nics []nic) {
	var names []string
	for _, s := range h.Clients.Subnets {
		names = append(names, s.Interface)
	}
	for i := range v.Networks {
		if v.Networks[i].OnLAN() {
			names = append(names, v.Networks[i].BridgeName())
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		n, device := nic{name: name}, h.Local.Devices[name]
		for i := range v.Networks {
			nw := &v.Networks[i]
			tagged := nw.HostBridge() && nw.VLAN != 0 // its packets reach IP by a VLAN interface
			if nw.OnLAN() && (nw.BridgeName() == name && !tagged ||
				slices.ContainsFunc(device.Addrs, func(p netip.Prefix) bool { return nw.Has(p.Addr()) })) {
				n.networks = append(n.networks, nw)
				n.routed = n.routed || h.Router[nft.V4] && slices.Contains(h.Clients.Own, nw.Gateway)
			}
		}
		reached := func(p netip.Prefix) bool {
			// Providers assign single addresses with an on-link gateway. So do CNI plugins, on the host's end of a veth.
			a := p.Addr()
			provided := p.IsSingleIP() && a.IsGlobalUnicast() && (device.Physical || !device.Bridge && a.Is4() && !state.OfSite(a))
			return provided || slices.Contains(h.Local.Reachable, a)
		}
		if n.networks != nil || device.MAC != "" && slices.ContainsFunc(device.Addrs, reached) {
			nics = append(nics, n)
		}
	}
	return nics
}

// joins reports whether two interfaces are on one network, or on peers.
func (n nic) joins(o nic) bool {
	for _, a := range n.networks {
		for _, b := range o.networks {
			if a == b || slices.Contains(a.Peers, b.Name) || slices.Contains(b.Peers, a.Name) {
				return true
			}
		}
	}
	return false
}
