package access

import (
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

// BGP is what the node's `bgp` block announces. The zero value announces nothing.
type BGP struct {
	Peers    []netip.Addr
	Table    bool // another program announces the routes, to routers that nodenet does not know
	Networks []string
	Services bool
}

// BGPOf returns what a block announces. It may be nil.
func BGPOf(block *config.BGP) (b BGP) {
	if block == nil {
		return b
	}
	b = BGP{Table: block.Table != 0, Networks: block.Networks, Services: block.ServiceRange}
	for _, p := range block.Peers {
		b.Peers = append(b.Peers, p.Addr)
	}
	return b
}

// grant gives LANs routed access to some networks, or to the VIPs of all.
type grant struct {
	clients  *netipx.IPSet
	networks []string
	services bool
	peer     bool // it includes the VIPs of its networks' workloads
}

func (c *Clients) findGrants(v *state.View, bgp BGP) {
	for i := range v.Networks {
		lan := &v.Networks[i]
		if !lan.OnLAN() {
			continue
		}
		g := grant{peer: true}
		for j := range v.Networks {
			n := &v.Networks[j]
			if !n.OnLAN() && (slices.Contains(lan.Peers, n.Name) || slices.Contains(n.Peers, lan.Name)) {
				g.networks = append(g.networks, n.Name)
			}
		}
		if g.networks != nil {
			g.clients = c.lanClients([]netip.Prefix{lan.Prefix.Masked()}, linkOf(c.Subnets, lan))
			c.grants = append(c.grants, g)
		}
	}
	if len(bgp.Networks) > 0 || bgp.Services {
		c.grants = append(c.grants, grant{clients: c.routersLANs(v, bgp), networks: bgp.Networks, services: bgp.Services})
	}
}

// routersLANs returns the LANs on which routers get the node's routes. One that is on no subnet of the node is behind
// the LAN of the advertised address.
func (c *Clients) routersLANs(v *state.View, bgp BGP) *netipx.IPSet {
	var advertised netip.Addr
	if self := v.NodeByID(v.Self); self != nil {
		advertised = self.Advertise
	}
	routers := slices.Clone(bgp.Peers)
	if bgp.Table {
		routers = append(routers, advertised)
	}
	var b netipx.IPSetBuilder
	for _, router := range routers {
		if !slices.ContainsFunc(c.Subnets, func(s api.Subnet) bool { return s.Prefix.Contains(router) }) {
			router = advertised
		}
		for _, s := range c.Subnets {
			if s.Prefix.Contains(router) {
				b.AddSet(c.lanClients([]netip.Prefix{s.Prefix}, s.Interface))
			}
		}
	}
	return finish(&b)
}

// lanClients returns the clients of kind LAN in some subnets, and in those of their link that have the other IP version.
func (c *Clients) lanClients(subnets []netip.Prefix, link string) *netipx.IPSet {
	is4 := subnets[0].Addr().Is4()
	for _, s := range c.Subnets {
		if s.Interface == link && s.Prefix.Addr().Is4() != is4 {
			subnets = append(subnets, s.Prefix)
		}
	}
	var b netipx.IPSetBuilder
	b.AddSet(Set(subnets))
	b.Intersect(c.kinds[LAN])
	return finish(&b)
}

// Destination is the target of a routed packet.
type Destination struct {
	Network *spec.Network // of the workload; nil: the packet is for a VIP, and its backend is on none
	VIP     bool
}

func (d Destination) target() Target {
	if d.Network != nil && d.Network.Internal {
		return Internal
	}
	return Workloads
}

// covers reports whether the grant admits a packet's first destination, which for a VIP is not the backend.
func (g *grant) covers(d Destination) bool {
	if d.VIP {
		return g.services || g.peer
	}
	return d.Network != nil && slices.Contains(g.networks, d.Network.Name)
}

// Routed decides on a client that sends to a workload's own address, or to a VIP.
func (c *Clients) Routed(a netip.Addr, d Destination) Verdict {
	kind := c.Kind(a)
	granted := c.Granted(d).Contains(a)
	if granted && d.VIP && d.Network != nil && c.ByBackend().Contains(a) {
		granted = c.Granted(Destination{Network: d.Network}).Contains(a)
	}
	if kind == LAN && granted {
		kind = Granted
	}
	return Decide(kind, d.target(), c.Settings)
}

// Granted returns the clients of kind Granted for a destination.
func (c *Clients) Granted(d Destination) *netipx.IPSet {
	var b netipx.IPSetBuilder
	for i := range c.grants {
		if g := &c.grants[i]; g.covers(d) && Decide(Granted, d.target(), c.Settings).Allowed {
			b.AddSet(g.clients)
		}
	}
	return finish(&b)
}

// ByBackend returns the clients whose access to a VIP depends on the network of its backend.
func (c *Clients) ByBackend() *netipx.IPSet {
	var b netipx.IPSetBuilder
	b.AddSet(c.Granted(Destination{VIP: true}))
	for _, g := range c.grants {
		if g.services {
			b.RemoveSet(g.clients)
		}
	}
	return finish(&b)
}
