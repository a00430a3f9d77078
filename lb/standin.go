package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// While the daemon is dead, the kernel sends questions to the resolver's
// address on to the DNS servers of other nodes:
//
//	daemon runs    table nodenet-hold keeps questions out of conntrack, and so out of NAT: its sockets get them
//	daemon is dead the kernel has removed that table: chain dispatch translates questions like packets to a service
//
// With Local.SharedResolver, queries are tracked and have no such fallback. The sockets get those that no other program
// translates.
//
// See docs/internals/decisions/0008-fallback-resolvers.md.

// untracked returns the chains that keep DNS queries and responses out of conntrack, and the packets of some tunnels.
func (t *Table) untracked(tunnels []netip.AddrPort) []nft.Chain {
	var rules [len(nft.Versions)][]nft.Rule
	for _, v := range nft.Versions {
		if a := t.resolver(v); a.IsValid() && !t.sharedResolver {
			rules[v] = []nft.Rule{ // every packet of the host comes here, and a port costs less than an address
				{nft.MatchPort{F: nft.Dport, Port: 53}, nft.MatchAddr{F: v.Daddr(), Prefix: host(a)}, inL4, nft.Notrack{}},
				{nft.MatchPort{F: nft.Sport, Port: 53}, nft.MatchAddr{F: v.Saddr(), Prefix: host(a)}, inL4, nft.Notrack{}},
			}
		}
	}
	raw := rules[nft.V4]
	if len(rules[nft.V6]) > 0 {
		raw = append(raw, nft.Rule{nft.MatchIPv6{}, nft.Jump("raw6")})
	}
	// The input chain of table nodenet-hold sees only tracked packets, and must refuse those of other senders.
	fromNodes := untrackedTunnels(tunnels, nft.Version.Daddr)
	for i, rule := range fromNodes {
		v := nft.VersionOf(tunnels[i].Addr())
		fromNodes[i] = slices.Insert(rule, len(rule)-1, nft.Stmt(nft.In(v.Name("nodes"), v.Saddr())))
	}
	return []nft.Chain{
		{Name: "raw_pre", Type: "filter", Hook: "prerouting", Priority: -300,
			Rules: append(fromNodes, raw...)},
		{Name: "raw_out", Type: "filter", Hook: "output", Priority: -300,
			Rules: append(untrackedTunnels(tunnels, nft.Version.Saddr), raw...)},
		{Name: "raw6", Rules: rules[nft.V6]},
	}
}

// kubeProxyMasquerades is the bit by which kube-proxy marks the packets that it is going to masquerade.
const kubeProxyMasquerades = 0x4000

// leftToKubeProxy keeps our masquerading from preempting kube-proxy's, which also clears its mark. With the mark, it
// would masquerade the tunnel's packet too, and that corrupts the inner checksum.
func (t *Table) leftToKubeProxy() []nft.Rule {
	if !t.sharedResolver {
		return nil
	}
	return []nft.Rule{{nft.MatchMark{Packet: true, Bits: kubeProxyMasquerades}, nft.Accept}}
}

const standInsName = "DNS of other nodes"

// standIns derives the frontends of the resolver's addresses. No flow lasts: when a
// daemon starts, those from the time without one end.
func (env *environment) standIns() *serviceState {
	out := new(serviceState)
	if env.l.SharedResolver {
		return out
	}
	for v, resolver := range [...]netip.Addr{nft.V4: env.l.Resolver, nft.V6: env.l.Resolver6} {
		f := Frontend{Name: standInsName, VIP: resolver, Port: 53}
		for _, a := range env.l.StandIns {
			if a.IsValid() && nft.VersionOf(a) == nft.Version(v) { // a node's record may have none
				f.Backends = append(f.Backends, netip.AddrPortFrom(a, f.Port))
			}
		}
		if !resolver.IsValid() || len(f.Backends) == 0 {
			continue
		}
		for _, f.Proto = range []uint8{nft.TCP, nft.UDP} {
			out.frontends = append(out.frontends, f)
		}
	}
	return out
}

// dnsFlows returns rules that match DNS flows to the resolver's address, and end with the given statements. The port
// counts, because others are published on that address: by Docker, and for devices.
func (t *Table) dnsFlows(v nft.Version, then ...nft.Stmt) (out []nft.Rule) {
	if a := t.resolver(v); a.IsValid() {
		for _, proto := range []uint8{nft.TCP, nft.UDP} { // nft cannot load the port after inL4
			out = append(out, append(nft.Rule{nft.MatchAddr{F: v.OrigDaddr(), Prefix: host(a)},
				nft.MatchProto{Proto: proto}, nft.MatchPort{F: nft.OrigDport, Port: 53}}, then...))
		}
	}
	return out
}

// toStandIn matches forwarded packets of these flows, and ICMP errors, which are
// as free to pass as those to the node's own server.
func (t *Table) toStandIn(pass nft.Do) (out []nft.Rule) {
	for _, v := range nft.Versions {
		if a := t.resolver(v); a.IsValid() {
			out = append(out, t.dnsFlows(v, pass)...)
			out = append(out, nft.Rule{nft.MatchState{States: nft.Related},
				nft.MatchAddr{F: v.OrigDaddr(), Prefix: host(a)}, pass})
		}
	}
	return out
}
