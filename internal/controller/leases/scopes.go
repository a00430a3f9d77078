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
// node has the address advertise, and mtu returns the MTU of a network.
func Scopes(v *state.View, cfg *config.Config, advertise netip.Addr, mtu func(string) int) (scopes []dhcp.Scope) {
	for i := range v.Networks {
		nw := &v.Networks[i]
		subnets := nw.Subnets()
		if nw.OnLAN() { // all blocks are on one link, and a node without any renews the leases of the others
			subnets = append([]spec.Subnet{{Prefix: nw.Prefix, Gateway: nw.GatewayIn(nw.Prefix)}}, nw.Former...)
		}
		if !nw.DHCP || len(subnets) == 0 {
			continue
		}
		resolver := cfg.ServiceRange.DNS
		server := resolver
		if nw.OnLAN() { // other servers are there too
			server = addrOn(v, nw.Prefix, advertise)
		}
		sc := dhcp.Scope{Network: nw.Name, Device: nw.BridgeName(), Server: server,
			MTU: mtu(nw.Name), LeaseTime: cmp.Or(time.Duration(nw.LeaseTime),
				dhcp.DefaultLeaseTime), Shared: nw.OnLAN()}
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
			sc.Search = dns.WorkloadConfig(dns.ClusterZone(cfg.Servers), nw.Namespace, resolver).Search
		}
		if nw.OnLAN() && nw.Prefix.Contains(advertise) { // its machines reach that one
			sc.DNS = []netip.Addr{advertise}
		}
		if nw.DNSAddress.IsValid() {
			sc.DNS = []netip.Addr{nw.DNSAddress}
		}
		if nw.Relayed() { // the node knows nothing of that LAN's links
			sc.Relays, sc.Device, sc.Server, sc.MTU = nw.Relays, "", advertise, nw.MTU
			sc.DNS = nameServers(v, nw.Name, advertise)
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

// addrOn returns this node's address on a LAN, or else the advertised one.
func addrOn(v *state.View, lan netip.Prefix, advertise netip.Addr) netip.Addr {
	if self := v.NodeByID(v.Self); self != nil && !lan.Contains(advertise) {
		for _, l := range self.LANs {
			if lan.Contains(l.Addr.Addr()) {
				return l.Addr.Addr()
			}
		}
	}
	return advertise
}

// nameServers returns this node and other servers of a LAN behind relays, as many as the C library reads. Dead ones
// count, since a lease outlasts most outages.
func nameServers(v *state.View, network string, advertise netip.Addr) []netip.Addr {
	list := []netip.Addr{advertise}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; len(list) < 3 && !n.Self && n.ServesDHCP(network) && n.Advertise.Is4() {
			list = append(list, n.Advertise)
		}
	}
	return list
}
