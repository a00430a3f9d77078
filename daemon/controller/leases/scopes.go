package leases

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"nodenet/config"
	"nodenet/dhcp"
	"nodenet/dns"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Scopes returns the DHCP scopes of this node: one for each network that asks for DHCP, once a block is open. The
// cluster's DNS zone is zone, the node has the address advertise, and mtu returns the MTU of a network.
func Scopes(v *state.View, cfg *config.Config, zone string, advertise netip.Addr,
	mtu func(string) int) (scopes []dhcp.Scope) {
	for i := range v.Networks {
		nw := &v.Networks[i]
		subnets := nw.Subnets()
		if nw.OnLAN() { // all blocks are on one link, and a node without any renews the leases of the others
			subnets = append([]spec.Subnet{{Prefix: nw.Prefix, Gateway: nw.GatewayIn(nw.Prefix)}}, nw.Former...)
		}
		if !nw.DHCP || len(subnets) == 0 {
			continue
		}
		if _, ok := v.NodeByID(v.Self).Resolver(nw.Name); !ok && nw.NeedsDNSAddress(advertise) {
			continue // it is being allocated, and a machine would have no name server until it renews
		}
		resolver := cfg.ServiceRange.DNS
		server := resolver
		if nw.OnLAN() { // other servers are there too
			server = addrOn(v.NodeByID(v.Self), nw.Prefix, advertise)
		}
		sc := dhcp.Scope{Network: nw.Name, Device: nw.BridgeName(), Server: server,
			MTU: mtu(nw.Name), LeaseTime: cmp.Or(time.Duration(nw.LeaseTime),
				dhcp.DefaultLeaseTime), Shared: nw.OnLAN(), Beside: beside(v, nw)}
		for _, s := range subnets {
			if !s.Prefix.Addr().Is4() {
				continue
			}
			subnet := dhcp.Subnet{Prefix: nw.OnLink(s.Prefix), Router: s.Gateway, Former: slices.Contains(nw.Former, s)}
			if nw.Segment() && !subnet.Former || nw.NoGateway {
				subnet.Router = nw.Router(s.Prefix)
			}
			sc.Subnets = append(sc.Subnets, subnet)
		}
		if !nw.NoGateway { // without one, the resolver cannot be reached
			sc.DNS = []netip.Addr{resolver}
			sc.Search = dns.WorkloadConfig(zone, nw.Namespace, resolver).Search
		}
		if nw.OnLAN() && nw.Prefix.Contains(advertise) { // its machines reach that one
			sc.DNS = []netip.Addr{advertise}
		}
		sc.DNSAddress.Withheld = dnsAddresses(v, &nw.Network)
		if a := v.OwnLAN(nw).DNSAddress; a.IsValid() && len(nw.DNS) == 0 {
			sc.DNS, sc.DNSAddress.Fallback = []netip.Addr{a}, nameServers(v, nw, server)
			if ownedByNode(v, a) { // it does not move, and that node may have no DNS server
				sc.DNS, sc.DNSAddress.Fallback = sc.DNSAddress.Fallback, nil
			}
		}
		if nw.Relayed() { // the node knows nothing of that LAN's links
			sc.Relays, sc.Device, sc.Server, sc.MTU = nw.Relays, "", advertise, nw.MTU
			sc.DNS = nameServers(v, nw, advertise)
		}
		if sc.NTP = nw.NTP; len(nw.DNS) > 0 {
			sc.DNS = nw.DNS
		}
		if nw.Domain != "" {
			sc.Search = []string{nw.Domain}
		}
		sc.Custom = dhcp.CustomOf(&nw.Network)
		scopes = append(scopes, sc)
	}
	return scopes
}

// beside returns the other IPv4 subnets that are known to share the link of a LAN: those of other networks on its
// bridge, and those in which a server's interface there has an address.
func beside(v *state.View, nw *state.NetworkView) (out []netip.Prefix) {
	if !nw.OnLAN() || nw.Relayed() {
		return nil
	}
	for i := range v.Networks {
		if o := &v.Networks[i]; o != nw && o.BridgeName() == nw.BridgeName() && o.VLAN == nw.VLAN {
			out = append(out, o.Prefix)
		}
	}
	for i := range v.Nodes {
		r, _ := v.Nodes[i].Resolver(nw.Name)
		out = append(out, r.Subnets...)
	}
	return out
}

// addrOn returns a node's address on a LAN, or else the advertised one. The node may be nil.
func addrOn(n *state.NodeView, lan netip.Prefix, advertise netip.Addr) netip.Addr {
	if n != nil && !lan.Contains(advertise) {
		for _, l := range n.LANs {
			if lan.Contains(l.Addr.Addr()) {
				return l.Addr.Addr()
			}
		}
	}
	return advertise
}

// nameServers returns this node and other servers of a LAN, as many as the C library reads. Dead ones count, since a
// lease outlasts most outages.
func nameServers(v *state.View, nw *state.NetworkView, self netip.Addr) []netip.Addr {
	list := []netip.Addr{self}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if len(list) == 3 || n.Self || !n.ServesDHCP(nw.Name) {
			continue
		}
		a := n.Advertise
		if !nw.Relayed() {
			a = addrOn(n, nw.Prefix, a)
		}
		if a.Is4() {
			list = append(list, a)
		}
	}
	return list
}

// dnsAddresses returns each `dns_address` that a server of a network names. They differ while Nodefiles are changed.
func dnsAddresses(v *state.View, nw *spec.Network) (list []netip.Addr) {
	if !nw.OnLAN() {
		return nil
	}
	if nw.DNSAddress.IsValid() {
		list = append(list, nw.DNSAddress)
	}
	for _, a := range v.FloatingAddrs(state.RoleDNS) {
		if a != nw.DNSAddress && nw.Prefix.Contains(a) {
			list = append(list, a)
		}
	}
	return list
}

// ownedByNode reports whether a node has an address on its interface to a LAN.
func ownedByNode(v *state.View, a netip.Addr) bool {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Refused() &&
			slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Addr() == a }) {
			return true
		}
	}
	return false
}
