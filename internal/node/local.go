package node

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"time"

	"nodenet/dhcp"
	"nodenet/dns"
	"nodenet/internal/controller/leases"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/overlay"
	"nodenet/spec"
)

// lbLocal describes this host to the load balancer.
func (s *syncer) lbLocal(sn *state.Snapshot, l overlay.Local) lb.Local {
	v := sn.View()
	out := lb.Local{
		Self: s.Self, Range: l.ServiceRange, Range6: l.ServiceRange6, Resolver: l.Resolver, NodeAddrs: s.hostAddrs,
		NodePortFirst: s.Config.ServiceRange.NodePorts.First, NodePortLast: s.Config.ServiceRange.NodePorts.Last,
		NoSCTP: !lb.TracksSCTP(), Links: s.plan.Tunnels(), StandIns: standIns(v),
		Marks: l.Marks, Guests: lb.Guests{Reserved: leases.Reserved(sn)},
	}
	for _, g := range s.overlay.Guests() {
		if slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool {
			return n.Name == g.Network && (n.Trusted || n.OnLAN())
		}) {
			continue
		}
		out.Guests.Ports = append(out.Guests.Ports, lb.GuestPort{Name: g.Name, MACs: g.MACs})
	}
	cluster := []netip.Prefix{l.ServiceRange, l.ServiceRange6}
	if s.plan.Serves6(l.Resolver6) {
		out.Resolver6 = l.Resolver6
	}
	macs := map[string]net.HardwareAddr{}
	for _, x := range s.plan.Links {
		if mac, err := net.ParseMAC(x.MAC); err == nil {
			macs[x.Name] = mac
		}
	}
	for _, o := range s.overlaps {
		if o.Range.Prefix == l.ServiceRange.Masked() || o.Range.Prefix == l.ServiceRange6.Masked() {
			out.Shared = append(out.Shared, o.Prefix.Masked())
		}
	}
	for _, nw := range v.Networks {
		if nw.OnLAN() { // its machines are outside, and so are our workloads among them
			if out.LANs == nil {
				out.LANs = map[string]net.HardwareAddr{}
			}
			if hw, err := net.ParseMAC(l.Devices[nw.BridgeName()].MAC); err == nil && !nw.OnCard() {
				out.LANs[nw.Name] = hw
			}
			continue
		}
		if !nw.Local() {
			cluster = append(cluster, nw.Ranges()...)
		}
		if s.plan.Foreign(nw.Name) {
			continue // a network of the host, not ours
		}
		name := nw.Device()
		b := lb.BridgeInfo{Network: nw.Name, Name: name, MAC: macs[name], Prefix: nw.Prefix, Prefix6: nw.Prefix6,
			Others: nw.Others, Masquerade: nw.Masquerade, Internal: nw.Internal}
		if b.Prefix.Addr().Is6() { // IPv6 alone
			b.Prefix, b.Prefix6 = b.Prefix6, b.Prefix
		}
		for _, s := range nw.Subnets() {
			b.Own = append(b.Own, s.Prefix)
		}
		if nw.Ethernet() && nw.DHCP {
			b.Served = s.plan.Tunnel(nw.Name)
		}
		out.Bridges, out.Gateways = append(out.Bridges, b), append(out.Gateways, gateways(&nw)...)
	}
	out.ClusterPrefixes = slices.DeleteFunc(cluster, func(p netip.Prefix) bool { return !p.IsValid() })
	return out
}

// scopes are the DHCP scopes of this node: one a network that asks for DHCP,
// once a block is open.
func (s *syncer) scopes(v *state.View) (scopes []dhcp.Scope) {
	for i := range v.Networks {
		nw := &v.Networks[i]
		if !nw.DHCP || len(nw.Subnets()) == 0 {
			continue
		}
		resolver := s.Config.ServiceRange.DNS
		server := resolver
		if nw.OnLAN() { // other servers are there too
			server = s.host.now().Advertise
		}
		sc := dhcp.Scope{Network: nw.Name, Device: nw.BridgeName(), Server: server,
			MTU: s.overlay.MTU(nw.Name), LeaseTime: cmp.Or(time.Duration(nw.LeaseTime),
				dhcp.DefaultLeaseTime), Shared: nw.OnLAN()}
		for _, s := range nw.Subnets() {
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
			sc.Search = dns.WorkloadConfig(dns.ClusterZone(s.Config.Servers), nw.Namespace, resolver).Search
		}
		if nw.OnLAN() && nw.Prefix.Contains(server) { // its machines reach that one
			sc.DNS = []netip.Addr{server}
		}
		if sc.NTP = nw.NTP; len(nw.DNS) > 0 {
			sc.DNS = nw.DNS
		}
		if nw.Domain != "" {
			sc.Search = []string{nw.Domain}
		}
		scopes = append(scopes, sc)
	}
	return scopes
}

// dnsAddrs are the addresses that a server block without `bind` listens on.
func dnsAddrs(v *state.View, l overlay.Local, plan overlay.Plan) []netip.Addr {
	addrs := []netip.Addr{l.Resolver}
	if !publishesDNS(v, l.Advertise) {
		addrs = append(addrs, l.Advertise)
	}
	if plan.Serves6(l.Resolver6) {
		addrs = append(addrs, l.Resolver6)
	}
	for i := range v.Networks {
		if nw := &v.Networks[i]; !plan.Foreign(nw.Name) { // the host may have that address itself, on the office LAN
			addrs = append(addrs, gateways(nw)...)
		}
	}
	// The order stays: the first is the name server's own address.
	seen := map[netip.Addr]bool{{}: true}
	return slices.DeleteFunc(addrs, func(a netip.Addr) bool {
		again := seen[a]
		seen[a] = true
		return again
	})
}

// publishesDNS reports whether port 53 of an address of the host is published.
func publishesDNS(v *state.View, at netip.Addr) bool {
	return slices.ContainsFunc(v.Publishes, func(p spec.Publish) bool {
		return p.Overlaps(&spec.Publish{HostAddr: at, Protocol: p.Protocol, HostPort: 53})
	})
}

// gateways are the addresses of this node's bridge on a network, one for each of its
// blocks there.
func gateways(nw *state.NetworkView) (out []netip.Addr) {
	if nw.NoGateway {
		return nil
	}
	for _, s := range nw.Subnets() {
		out = append(out, s.Gateway)
	}
	return append(out, nw.Routers()...)
}

// enoughStandIns is how many nodes answer the questions of another node's workloads while
// its daemon is dead. If one of them fails too, a client's next try reaches another.
const enoughStandIns = 3

// standIns are the addresses at which other nodes answer those questions: the nodes that
// follow this one by name, so that each node stands in for as many. On its bridge, a node
// sees the workload's own address, by which it completes names. A node without a block
// answers at its own address.
func standIns(v *state.View) (out []netip.Addr) {
	self := slices.IndexFunc(v.Nodes, func(n state.NodeView) bool { return n.Self })
	nodes := 0
	for i := 1; i < len(v.Nodes) && self >= 0 && nodes < enoughStandIns; i++ {
		n := &v.Nodes[(self+i)%len(v.Nodes)]
		if n.State == state.Dead || !n.Serving || n.Refused != "" {
			continue
		}
		nodes++
		at := []netip.Addr{n.Advertise}
		for _, b := range n.Blocks {
			nw := v.Network(b.Network)
			if nw == nil || nw.NoGateway || b.Gateway.IsValid() { // a gateway of its own: of a former range
				continue
			}
			at = []netip.Addr{nw.GatewayIn(b.Prefix)}
			if p := b.Twin(&nw.Network); p.IsValid() {
				at = append(at, nw.GatewayIn(p))
			}
			break
		}
		out = append(out, at...)
	}
	return out
}
