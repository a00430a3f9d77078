package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/spec/word"
)

// These rules enforce spec.DeviceGrants. A packet to a LAN or the internet leaves by the host's own interfaces only on a
// node of that site, where it is masqueraded. Nodes would trust that source, so their addresses are in no LAN and not in
// the internet: only a granted port reaches them.

var (
	deviceSaddr, deviceDaddr = nft.V4.Saddr(), nft.V4.Daddr()
	toGrantedPort            = nft.In("deviceports", deviceSaddr, nft.Proto, nft.Dport)
	toGrantedIngress         = nft.In("deviceweb", deviceSaddr, nft.Proto, nft.Dport)
)

// grantsToHost are the rules for packets from a device to this host.
func grantsToHost() []nft.Rule {
	return []nft.Rule{
		{inL4, nft.In("listen", nft.Proto, nft.Dport), nft.Count{}, nft.Drop}, // no grant opens the ports among nodes
		{inL4, toGrantedPort, nft.Accept}, {inL4, toGrantedIngress, nft.Accept},
	}
}

// repliesFromHost returns the rule for packets on their way to a device, and the chain that it leads to. A program on
// this host could go on sending datagrams from a port that is no longer granted. TCP stops without acknowledgements.
func repliesFromHost() (nft.Rule, nft.Chain) {
	udp := nft.MatchProto{Proto: nft.UDP}
	check := nft.Chain{Name: "gate_replies", Rules: []nft.Rule{
		{nft.MatchDNAT{}, nft.Return}, {udp, nft.MatchPort{F: nft.Sport, Port: 53}, nft.Return},
		{inL4, nft.In("deviceports", deviceDaddr, nft.Proto, nft.Sport), nft.Return},
		{nft.Count{}, nft.Drop},
	}}
	return nft.Rule{udp, nft.MatchReply{}, nft.MatchLocal{F: deviceSaddr}, nft.Jump(check.Name)}, check
}

// publishedOnHost returns the rules for a granted port that a runtime or a service translates. device is the field that
// has the device's address.
func publishedOnHost(device nft.Field) (rules []nft.Rule) {
	for _, proto := range []uint8{nft.TCP, nft.UDP} { // nft cannot load the port after inL4
		rules = append(rules, nft.Rule{nft.MatchDNAT{}, nft.In("gateways", nft.V4.OrigDaddr()), nft.MatchProto{Proto: proto},
			nft.In("deviceports", device, nft.Proto, nft.OrigDport), nft.Accept})
	}
	return rules
}

// grantsFromDevice are the rules for forwarded packets from a device.
func grantsFromDevice() []nft.Rule {
	out := nft.Rule{nft.In("deviceout", deviceSaddr, deviceDaddr), nft.NotIn("devicelinks", nft.Oif), nft.Accept}
	tunnel, node, other := nft.In("tunnels", nft.Oif), nft.In("gateways", deviceDaddr), nft.NotIn("gateways", deviceDaddr)
	return slices.Concat([]nft.Rule{
		append(nft.Rule{other}, out...),
		{nft.In("devicevia", deviceSaddr, deviceDaddr), tunnel, nft.Accept}, // the next node checks again
		{inL4, nft.In("daemons", deviceDaddr, nft.Proto, nft.Dport), nft.Count{}, nft.Drop},
		{inL4, node, toGrantedPort, tunnel, nft.Accept},
		append(nft.Rule{inL4, node, toGrantedPort}, out...),
	}, publishedOnHost(deviceSaddr))
}

// grantsToDevice are the rules for the replies. Nothing on a LAN or the internet can begin a connection to a device.
func grantsToDevice() []nft.Rule {
	reply := nft.MatchReply{}
	return append([]nft.Rule{
		{reply, nft.In("deviceout", deviceDaddr, deviceSaddr), nft.Accept},
		{reply, nft.In("devicevia", deviceDaddr, deviceSaddr), nft.Accept},
		{reply, inL4, nft.In("gateways", deviceSaddr), nft.In("deviceports", deviceDaddr, nft.Proto, nft.Sport), nft.Accept},
		// Path MTU discovery needs the errors of routers, which have any source address.
		{reply, nft.MatchProto{Proto: nft.ICMP}, nft.MatchState{States: nft.Related}, nft.Accept},
	}, publishedOnHost(deviceDaddr)...)
}

// grantedPorts open the resolver's address, at which devices reach the ingress of their node.
func (t *Table) grantedPorts(v nft.Version) []nft.Rule {
	if t.devices.link == "" || v != nft.V4 {
		return nil
	}
	return []nft.Rule{{inL4, toGrantedIngress, nft.Accept}, {inL4, toGrantedPort, nft.Accept}}
}

// grantedAtResolver translates granted published ports and node ports at the resolver's address too. A device resolves
// the name of a route to that address, and would otherwise lose the name's other ports.
func (t *Table) grantedAtResolver(v nft.Version) []nft.Rule {
	if t.devices.link == "" || v != nft.V4 {
		return nil
	}
	to := nft.MatchAddr{F: deviceDaddr, Prefix: host(t.Resolver)}
	return []nft.Rule{{to, inL4, nft.MatchPort{F: nft.Dport, Port: 53}, nft.Return},
		{to, inL4, toGrantedPort, nft.GoTo("host")}}
}

// maskedDevices masquerades what leaves the cluster: a LAN has no route to devices.
func (t *Table) maskedDevices() []nft.Rule {
	if t.devices.link == "" {
		return nil
	}
	return []nft.Rule{{nft.In("deviceaddrs", deviceSaddr), nft.NotIn("cluster", deviceDaddr),
		nft.NotIn("devicelinks", nft.Oif), nft.Masquerade{}}}
}

// leavesHere reports whether this node forwards packets of a device to its own interfaces.
func leavesHere(d state.DeviceView) bool {
	return slices.ContainsFunc(d.Routes, func(r state.DeviceRoute) bool { return r.Here })
}

// grant adds the elements for the grants of a device.
func (ix *policyIndex) grant(v *state.View, d *state.DeviceView) {
	own, from := d.Node == ix.env.l.Self, nft.Key(nil).Addr(d.Addr)
	add := func(id setID, e nft.Elem) { ix.live[id][nft.V4].count(e, 1) }
	port := func(proto uint8, n uint16) string { return string(slices.Clone(from).Proto(proto).Port(n)) }
	for _, r := range d.Routes {
		for _, p := range r.To {
			if r.Here {
				add(setDeviceOut, between(host(d.Addr), p))
			} else if own {
				add(setDeviceVia, between(host(d.Addr), p))
			}
		}
	}
	if len(d.Grants.HostPorts) > 0 {
		for _, r := range allowPorts(d.Grants.HostPorts).ranges() {
			add(setDevicePorts, nft.Elem{Key: port(r.proto, r.first), End: port(r.proto, r.last)})
		}
	}
	if !own {
		return
	}
	if v.ReachesIngress(d.Device) {
		for _, n := range ix.env.l.WebPorts {
			add(setDeviceWeb, nft.Elem{Key: port(word.ProtocolNumber("tcp"), n)})
		}
	}
	for _, b := range v.SiteBackends() { // a service whose backend is on one of its LANs
		for _, p := range b.Site.Paths {
			if r := d.RouteTo(b.Addr); r != nil && !r.Exit {
				add(setDeviceVia, between(host(d.Addr), host(p.Alias)))
			}
		}
	}
}

// nodeAddrsFrom returns the addresses at which a packet that leaves this host reaches a node, or its ingress or DNS.
func nodeAddrsFrom(v *state.View, l *Local) (out []netip.Addr) {
	if !slices.ContainsFunc(v.Devices, func(d state.DeviceView) bool { return d.Grants.Any() }) {
		return nil
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		addrs := append(n.HostAddrs(), n.FloatingAddrs(state.RoleIngress|state.RoleDNS)...)
		out = append(out, slices.DeleteFunc(addrs, func(a netip.Addr) bool { return state.OfSite(a) && v.Apart(n, a) })...)
		if n.WireGuard != nil {
			for _, e := range n.WireGuard.Public {
				out = append(out, e.Addr())
			}
		}
	}
	return slices.DeleteFunc(append(out, l.Resolver), func(a netip.Addr) bool {
		return !a.Is4() || spec.Within(a, never(nft.V4))
	})
}
