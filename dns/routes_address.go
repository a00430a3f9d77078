package dns

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/dns/plugin"
	"nodenet/internal/access"
	"nodenet/internal/state"
)

// ingressFor returns the address at which the client of a query reaches an ingress, the client's address as that
// ingress sees it, and whether private routes serve it. at is invalid if no such ingress is known.
//
//	a workload                  this node's gateway on its network
//	a client on a node's LAN    the LAN's `ingress_address`, or else this node's address there
//	any other client            the node's address that it has queried, or else the advertised one
//
// The web UI needs only the HTTPS port. If this node does not serve it, the address is that of another node that does.
func (s *Server) ingressFor(v *state.View, q *plugin.Query, webUI bool) (at, client netip.Addr, trusted bool) {
	clients, self := s.nearby.clients.Load(), v.NodeByID(v.Self)
	if clients == nil || self == nil {
		return at, client, false
	}
	client = q.Client.Addr().Unmap().WithZone("")
	ofHost := client.IsLoopback() || client == q.Local.Addr() || slices.Contains(s.clients.Load().resolver, client)
	if ofHost { // its connections come from the address that they go to
		client = self.Advertise
	}
	if q.NoCluster || !clients.Allows(client, access.PrivateRoutes) || v.DeviceRange.Contains(client) {
		return at, client, false
	}
	lans := lansOf(clients, client)
	if len(lans) == 0 && client.IsLinkLocalUnicast() {
		lans = lansOf(clients, q.Local.Addr())
	}
	if floating := floatingIn(v, lans); floating.IsValid() {
		return floating, client, true
	}
	serves := s.opt.Ingress != nil && s.opt.Ingress()
	if webUI && self.WebUI != state.WebUIUnknown {
		serves = self.WebUI.Served()
	}
	if !serves {
		ownLANs := lansOf(clients, self.Advertise)
		at = floatingIn(v, ownLANs)
		if webUI && !at.IsValid() {
			at = otherWebUI(v, slices.Concat(lans, ownLANs))
		}
		return at, client, true
	}
	if queried := q.Local.Addr(); slices.Contains(clients.Own, queried) {
		at = queried
	}
	return cmp.Or(gatewayFor(v, client), firstIn(lans, clients.Own), at, self.Advertise), client, true
}

// gatewayFor returns this node's address on the routed network of a client, or the zero value. IPv4 comes first.
func gatewayFor(v *state.View, client netip.Addr) (gateway netip.Addr) {
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.OnLAN() || n.AddressesOnly || n.NoGateway || !n.Has(client) {
			continue
		}
		for _, s := range n.Subnets() {
			if !gateway.IsValid() || client.Is4() && s.Prefix.Contains(client) {
				gateway = s.Gateway
			}
		}
	}
	return gateway
}

// lansOf returns the subnet of this node that has an address, and the other trusted ones of its link. IPv4 comes first,
// because a home's IPv6 prefix changes.
func lansOf(c *access.Clients, a netip.Addr) (lans []netip.Prefix) {
	var link string
	for _, s := range c.Subnets {
		if s.Prefix.Contains(a) {
			link = s.Interface
			lans = append(lans, s.Prefix)
			break
		}
	}
	for _, s := range c.Subnets {
		if len(lans) > 0 && s.Interface == link && s.Trusted && s.Prefix.Addr().Is4() != a.Is4() {
			lans = append(lans, s.Prefix)
		}
	}
	slices.SortStableFunc(lans, func(a, b netip.Prefix) int { return a.Addr().BitLen() - b.Addr().BitLen() })
	return lans
}

// floatingIn returns an `ingress_address` in some LANs that a live node can serve, or the zero value.
func floatingIn(v *state.View, lans []netip.Prefix) netip.Addr {
	var addrs []netip.Addr
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Web == nil || n.Web.Down || !n.Serving() {
			continue
		}
		for _, w := range n.Web.Addrs {
			if !v.Apart(n, w.Addr) {
				addrs = append(addrs, w.Addr)
			}
		}
	}
	return firstIn(lans, addrs)
}

// otherWebUI returns the address of another live node that serves the web UI, or the zero value. One in some LANs comes
// first. A node that has not recorded yet whether it serves follows those that do.
func otherWebUI(v *state.View, lans []netip.Prefix) netip.Addr {
	var serving, unknown []netip.Addr
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Self || !n.Responds() {
			continue
		}
		addrs := []netip.Addr{n.Advertise}
		for _, l := range n.LANs {
			if a := l.Addr.Addr(); firstIn(lans, []netip.Addr{a}).IsValid() {
				addrs = append(addrs, a)
			}
		}
		addrs = slices.DeleteFunc(addrs, func(a netip.Addr) bool { return v.Apart(n, a) })
		if n.WebUI.Served() {
			serving = append(serving, addrs...)
		} else if n.WebUI == state.WebUIUnknown {
			unknown = append(unknown, addrs...)
		}
	}
	return cmp.Or(firstIn(lans, serving), firstIn(lans, unknown), cmp.Or(serving...), cmp.Or(unknown...))
}

// firstIn returns the first address in the first prefix that has one, or the zero value.
func firstIn(prefixes []netip.Prefix, addrs []netip.Addr) netip.Addr {
	for _, p := range prefixes {
		if i := slices.IndexFunc(addrs, p.Contains); i >= 0 {
			return addrs[i]
		}
	}
	return netip.Addr{}
}
