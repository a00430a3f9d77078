package lb

import "net/netip"

// While the daemon is dead, the kernel sends questions to the resolver's
// address on to the DNS servers of other nodes:
//
//	daemon runs    table nodenet-hold keeps questions out of conntrack, and so out of NAT: its sockets get them
//	daemon is dead the kernel has removed that table: chain dispatch translates questions like packets to a service
//
// See docs/decisions/0008-stand-ins.md.

// untracked returns the chains that keep questions and answers out of conntrack.
func (t *Table) untracked() []Chain {
	var rules [len(versions)][]Rule
	for _, v := range versions {
		if a := t.resolver(v); a.IsValid() {
			rules[v] = []Rule{ // every packet of the host comes here, and a port costs less than an address
				{MatchPort{dport, 53}, MatchAddr{F: v.daddr(), Prefix: host(a)}, inL4, Notrack{}},
				{MatchPort{sport, 53}, MatchAddr{F: v.saddr(), Prefix: host(a)}, inL4, Notrack{}},
			}
		}
	}
	raw := rules[V4]
	if len(rules[V6]) > 0 {
		raw = append(raw, Rule{MatchIPv6{}, jump("raw6")})
	}
	return []Chain{
		{Name: "raw_pre", Type: "filter", Hook: "prerouting", Priority: -300, Rules: raw},
		{Name: "raw_out", Type: "filter", Hook: "output", Priority: -300, Rules: raw},
		{Name: "raw6", Rules: rules[V6]},
	}
}

// standIns derives the frontends of the resolver's addresses. No flow lasts: when a
// daemon starts, those from the time without one end.
func (env *environment) standIns() *serviceState {
	out := new(serviceState)
	for v, resolver := range [...]netip.Addr{V4: env.l.Resolver, V6: env.l.Resolver6} {
		f := Frontend{Name: "DNS of other nodes", VIP: resolver, Port: 53}
		for _, a := range env.l.StandIns {
			if a.IsValid() && versionOf(a) == Version(v) { // a node's record may have none
				f.Backends = append(f.Backends, netip.AddrPortFrom(a, f.Port))
			}
		}
		if !resolver.IsValid() || len(f.Backends) == 0 {
			continue
		}
		for _, f.Proto = range []uint8{TCP, UDP} {
			out.frontends = append(out.frontends, f)
		}
	}
	return out
}

// toStandIn matches forwarded packets of flows to the resolver's address, which are
// as free to pass as those to the node's own server.
func (t *Table) toStandIn(pass Do) (out []Rule) {
	for _, v := range versions {
		if a := t.resolver(v); a.IsValid() {
			out = append(out, Rule{MatchAddr{F: v.origDaddr(), Prefix: host(a)}, pass})
		}
	}
	return out
}
