package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/filter"
	"nodenet/lb/nft"
)

// Ruleset returns the nftables objects that the kernel needs for a table. It is pure.
func (t Table) Ruleset() nft.Ruleset { return pruned(t.full()) }

// full returns the rules of all features, also of those that are not in use: see layout.go.
//
// The ranges and the resolvers are constants of the rules; everything else is data in sets.
func (t Table) full() nft.Ruleset {
	inet := nft.TableSpec{Family: "inet", Name: nft.TableName}
	elems, made := t.elems, newChainset().with(t.made)
	for i := range t.Frontends {
		elems.add(&t.Frontends[i], new(Frontend))
		made.need(&t.Frontends[i])
	}
	elems.sort()
	inet.Sets = slices.Concat(elems.of("inet"), t.smallSets(), t.networkSets(), t.boundarySets(), t.unassignedSets(),
		made.bucketSets())
	inet.Chains = slices.Concat(t.chains(), t.filterChains(), t.deviceChains(), made.chains())
	if t.gate.link != "" {
		inet.Sets, inet.Chains = append(inet.Sets, t.gateSets()...),
			append(inet.Chains, t.gateChains(t.gate.toGates(nft.Count{}, nft.Drop)...)...)
	}
	addrs := slices.Clone(t.Addrs)
	for _, v := range nft.Versions {
		if a := t.resolver(v); a.IsValid() {
			addrs = append(addrs, a)
		}
	}
	for _, p := range t.boundary.Guests.DNS {
		if p.Addr().Is6() { // local by a route
			addrs = append(addrs, p.Addr())
		}
	}
	return nft.Ruleset{Tables: []nft.TableSpec{inet, t.bridgeTable()}, Addrs: addrs, Routes: t.routes,
		Looped: append(ofVersion(t.vipBlocks, nft.V4), host(t.Resolver))}
}

var (
	inL4    = nft.In("l4", nft.Proto)
	reset   = nft.Reject{Reset: true}
	fullTCP = nft.MatchProto{Proto: nft.TCP}
)

// whileServing keeps a rule while there is a service, an external address or a published port.
var whileServing = whileAny(setVIPs, setExternal, setPublish, setPublishAny,
	setPackets+setID(ofService), setPackets+setID(ofRange), setPackets+setID(ofNode))

// whileAny keeps a rule while one of some sets has elements, of either IP version.
func whileAny(ids ...setID) (w nft.While) {
	for _, id := range ids {
		for _, v := range nft.Versions {
			w.Sets = append(w.Sets, declared[v][id].Name)
		}
	}
	return w
}

// only returns the rules with a condition before each.
func only(w nft.While, rules ...nft.Rule) (out []nft.Rule) {
	for _, r := range rules {
		out = append(out, append(nft.Rule{w}, r...))
	}
	return out
}

// refuseSCTP ends an attempt to associate at once. After a port unreachable
// error SCTP goes on trying (RFC 9260 §10, ICMP8 and ICMP9). For IPv6 the right
// error is a parameter problem, which no rule can send.
func refuseSCTP(matches ...nft.Stmt) nft.Rule {
	return append(matches, nft.MatchProto{Proto: nft.SCTP}, nft.Reject{V: nft.V4, Protocol: true})
}

// never are the host's own addresses on which node ports and published ports do
// not answer: on every other host they mean that host itself.
func never(v nft.Version) []netip.Prefix {
	if v == nft.V6 {
		return []netip.Prefix{netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("fe80::/10")}
	}
	return []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
}

var neighbours = nft.NeighborDiscovery

func host(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// chains returns the fixed part of table inet. IPv4 comes first everywhere,
// and IPv6 costs it one comparison where a chain is left unmatched.
func (t *Table) chains() []nft.Chain {
	_, chains := t.versionChains(nft.V4)
	guard6, chains6 := t.versionChains(nft.V6)
	// Whatever is refused has no flow: nearly all packets pay for two comparisons.
	guard := []nft.Rule{{nft.CountIn{Chain: "packets"}},
		{nft.MatchState{States: nft.Established | nft.Untracked}, nft.Accept},
		{nft.CountIn{Chain: "conns", First: true}},
		{whileServing, nft.MatchPriority{Mask: uint32(afterMask), Value: uint32(after)}, nft.Jump("marked")},
		{nft.Jump("guard")}}
	if len(guard6) > 0 {
		guard = append(guard, nft.Rule{nft.MatchIPv6{}, nft.Jump("guard6")})
	}
	guardOut := guard
	if t.marks != 0 { // chain return_path has it for the packets of others
		guardOut = append([]nft.Rule{t.ended()}, guard...)
	} else {
		guard = append([]nft.Rule{toRefusals()}, guard...)
	}
	if len(guard6) == 0 { // the host's own IPv4 packets to VIP blocks meet guard_pre too, by way of lo
		guardOut = only(whileServing, guardOut...)
	}
	dispatch := []nft.Rule{{nft.Jump("dispatch")}, {nft.MatchIPv6{}, nft.Jump("dispatch6")}}
	pre := slices.Concat(dispatch, t.toShadows())
	for _, v := range nft.Versions {
		pre = append(pre, returning(v))
	}
	post := append(t.leftToKubeProxy(), fromProxy(), nft.Rule{nft.MatchDNAT{}, nft.Jump("translated")})
	for _, v := range nft.Versions {
		if v == nft.V6 {
			post = append(post, nft.Rule{nft.MatchIPv6{}, nft.MatchDNAT{}, nft.Jump("translated6")})
		}
		post = append(post, masquerade(v))
	}
	post = slices.Concat(post, t.gate.toGates(nft.Masquerade{}), t.maskedDevices())
	var raw []nft.Chain
	if !t.held {
		raw = t.untracked(nil)
	}
	return slices.Concat(raw, t.boundaryChains(), t.wayBack(), t.byEntrance(), t.fromCard(), []nft.Chain{
		{Name: "pre", Type: "nat", Hook: "prerouting", Priority: -100, Rules: pre},
		{Name: "out", Type: "nat", Hook: "output", Priority: -100,
			Rules: slices.Concat(t.remoteProbes(), toListeners(), dispatch)},
		{Name: "guard_pre", Type: "filter", Hook: "prerouting", Priority: -90, Rules: slices.Concat(guard, t.unusedAddrs())},
		{Name: "guard_out", Type: "filter", Hook: "output", Priority: -90, Rules: guardOut},
		{Name: "post", Type: "nat", Hook: "postrouting", Priority: 100, Rules: post},
		refusals(), countChain("packets", setPackets), countChain("conns", setConns),
	}, chains, chains6, marked())
}

// filterChains decide who may reach whom. Table nodenet-hold has a copy.
func (t *Table) filterChains() []nft.Chain {
	forward := []nft.Rule{clampRule()}
	if t.hasInternal() {
		forward = append(forward, nft.Rule{nft.Jump("internals")})
	}
	forward = append(forward, reopening(), nft.Rule{nft.MatchState{States: nft.Established | nft.Related}, nft.Accept})
	forward = append(forward, t.gate.newFromOutside()...)
	forward = append(append(forward, t.boundary.Guests.Forward()...), toUnassigned, nft.Rule{nft.GoTo("permit")})
	return slices.Concat(t.boundary.Chains(), unassignedChains(),
		[]nft.Chain{{Name: "forward", Type: "filter", Hook: "forward", Priority: 0, Rules: forward}, t.internals()},
		policyChains(t.toStandIn(nft.Return)), fence(append(t.gate.newFromOutside(), t.boundary.Guests.Input()...)))
}

// toListeners leads the host's own packets to a port published on loopback to the
// daemon's listener for it, see loopback.go.
func toListeners() (out []nft.Rule) {
	for _, v := range nft.Versions {
		out = append(out, nft.Rule{nft.MatchAddr{F: v.Daddr(), Prefix: never(v)[0]}, inL4,
			nft.DNATMap{V: v, Fields: []nft.Field{v.Daddr(), nft.Proto, nft.Dport}, Map: v.Name("publish")}})
	}
	return out
}

// clampRule lowers the maximum segment size that a SYN asks for on its way into
// a tunnel. A host behind a link of 1500 bytes, or a workload whose interface
// kept an older MTU, asks for segments that the tunnel cannot carry whole, and
// path MTU discovery (RFC 1191, RFC 8201) finds that out only if no firewall on
// the way drops the ICMP errors. Connections of the node itself need no rule:
// their peers answer through the tunnel with the MTU of their own links.
func clampRule() nft.Rule {
	return nft.Rule{fullTCP, nft.MatchSyn{}, nft.In("tunnels", nft.Oif), nft.ClampMSS{}}
}

// internals isolates internal networks. Forwarded packets get there only if there are
// such networks.
func (t *Table) internals() nft.Chain {
	out := nft.Chain{Name: "internals"}
	if !t.hasInternal() {
		return out
	}
	from, to := nft.In("internal", nft.Iif), nft.In("internal", nft.Oif)
	out.Rules = []nft.Rule{{nft.In("switched", nft.Iif, nft.Oif), nft.Return}}
	for _, v := range nft.Versions {
		// A fallback resolver would see the node as the client of a node-local network, and forward its queries.
		out.Rules = append(out.Rules, nft.Rule{from, nft.NotIn(v.Name("cluster"), v.Saddr()),
			nft.NotIn(v.Name("inside"), v.Saddr(), v.Daddr()), nft.Drop})
	}
	out.Rules = append(out.Rules, t.toStandIn(nft.Return)...)
	for _, v := range nft.Versions {
		outside := nft.NotIn(v.Name("inside"), v.Saddr(), v.Daddr())
		out.Rules = append(out.Rules, nft.Rule{from, outside, nft.Drop}, nft.Rule{to, outside, nft.Drop})
		// Another node would take a client that this one masquerades for the node itself.
		remote := nft.In(v.Name("internalranges"), v.Daddr())
		out.Rules = append(out.Rules, nft.Rule{remote, nft.In("tunnels", nft.Oif), outside, nft.Drop},
			nft.Rule{remote, nft.In(v.Name("blocks"), v.Daddr()), outside, nft.Drop})
	}
	return out
}

func (t *Table) hasInternal() bool {
	return slices.ContainsFunc(t.Bridges, func(b Bridge) bool { return b.Internal })
}

// marked returns the chains of classes without slots, and the chain for packets
// that still have a class after translation: those of services with affinity,
// whose backend is learned there, and those to be refused, which a NAT chain
// cannot do.
func marked() []nft.Chain {
	refused := nft.MatchPriority{Mask: nft.AllBits, Value: uint32(refusing)}
	rules := []nft.Rule{{refused, fullTCP, reset}, refuseSCTP(refused)}
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{refused, nft.Reject{V: v}})
	}
	return []nft.Chain{
		{Name: "marked", Rules: append(rules, nft.Rule{whileAny(setKeep, setKeep+setID(ofNode)), nft.Vmap{F: nft.Proto, Map: "learners"}},
			nft.Rule{nft.PutPriority{}})},
		{Name: "later", Rules: []nft.Rule{{nft.Accept}}},
	}
}

// versionChains returns the chains that exist for each version, and the rules of guard
// again.
func (t *Table) versionChains(v nft.Version) (guard []nft.Rule, chains []nft.Chain) {
	var dispatch, vip, unserved, resolver, undelivered, translated []nft.Rule
	saddr, daddr := v.Saddr(), v.Daddr()
	target := []nft.Field{daddr, nft.Proto, nft.Dport}
	known := nft.In(v.Name("vips"), daddr)
	// The kernel limits ICMPv6 errors (net.ipv6.icmp.ratelimit): a refused datagram
	// may stay without an answer. TCP is always reset.
	refuse := nft.Reject{V: v}
	if a := t.resolver(v); a.IsValid() {
		to, from := nft.MatchAddr{F: daddr, Prefix: host(a)}, nft.MatchAddr{F: saddr, Prefix: host(a)}
		dispatch = []nft.Rule{{to, inL4, nft.SetPriority{Fields: target, Map: v.Name("svc")},
			nft.Vmap{F: nft.Priority, Map: "bkt"}}}
		dispatch = append(append(dispatch, t.grantedAtResolver(v)...), nft.Rule{to, nft.Return})
		translated = []nft.Rule{{from, nft.Masquerade{}}} // a client on the node itself, whose question goes to a stand-in
		guard = []nft.Rule{{to, nft.GoTo(v.Name("resolver"))}}
		// ICMP errors about answers belong to DNS; a client on the node itself
		// has the resolver's address as its source, and gets the answers of
		// stand-ins and the resets that these rules send.
		resolver = []nft.Rule{
			{nft.MatchState{States: nft.Established | nft.Related}, nft.Accept},
			{nft.MatchProto{Proto: nft.ICMPOf(v)}, nft.Accept},
			{inL4, nft.MatchPort{F: nft.Dport, Port: 53}, nft.Accept},
			{from, inL4, nft.MatchPort{F: nft.Sport, Port: 53}, nft.Accept},
		}
		resolver = append(append(resolver, t.grantedPorts(v)...), nft.Rule{fullTCP, reset})
		if v == nft.V4 {
			resolver = append(resolver, refuseSCTP())
		}
		resolver = append(resolver, nft.Rule{refuse})
		vip = []nft.Rule{{nft.EchoRequest(v), known, nft.DNATAddr{Addr: a}}}
		unserved = []nft.Rule{{nft.EchoRequest(v), nft.DNATAddr{Addr: a}}}
	}
	served := []nft.Rule{
		{inL4, nft.SetPriority{Fields: target, Map: v.Name("svc")}, nft.Vmap{F: nft.Priority, Map: "bkt"}},
		{inL4, nft.SetPriority{Fields: target, Map: v.Name("rangesvc")}, nft.Vmap{F: nft.Priority, Map: "bkt"}},
	}
	// An address of the host's own has other ports than ours.
	vip = append(append(vip, served...), nft.Rule{nft.MatchLocal{F: daddr}, nft.GoTo(v.Name("host"))})
	unserved = append(unserved, nft.Rule{inL4, nft.PutPriority{Class: uint32(refusing)}})
	for _, p := range t.serviceRanges(v) {
		ranged := nft.MatchAddr{F: daddr, Prefix: p}
		dispatch = append(dispatch, nft.Rule{ranged, nft.GoTo(v.Name("vip"))})
		guard = append(guard, nft.Rule{ranged, nft.GoTo(v.Name("undelivered"))})
	}
	dispatch = append(dispatch, nft.Rule{nft.In(v.Name("external"), daddr), nft.GoTo(v.Name("external"))})
	var own nft.Rule
	for _, p := range never(v) {
		own = append(own, nft.MatchAddr{F: daddr, Not: true, Prefix: p})
	}
	dispatch = append(dispatch, append(own, nft.MatchLocal{F: daddr}, nft.GoTo(v.Name("host"))))
	ports := []nft.Rule{
		{inL4, nft.DNATMap{V: v, Fields: target, Map: v.Name("publish")}},
		{inL4, nft.DNATMap{V: v, Fields: []nft.Field{nft.Proto, nft.Dport}, Map: v.Name("publishany")}},
		{inL4, nft.SetPriority{Fields: []nft.Field{nft.Proto, nft.Dport}, Map: v.Name("npsvc")},
			nft.Vmap{F: nft.Priority, Map: "bkt"}},
	}
	if v == nft.V6 {
		// A host that has a route to a virtual address on its own link must be
		// able to ask for it.
		undelivered = []nft.Rule{{neighbours, nft.Accept}}
	}
	undelivered = append(undelivered, nft.Rule{nft.In(v.Name("shared"), daddr), nft.Return}, outsideVIPBlocks(v))
	// A reset for a packet that conntrack cannot place would kill a good flow.
	undelivered = append(undelivered, nft.Rule{nft.MatchState{States: nft.Invalid}, nft.Drop},
		nft.Rule{known, fullTCP, reset})
	if v == nft.V4 {
		undelivered = append(undelivered, refuseSCTP(known))
	}
	// An address that has no service any more resets the connections that it had.
	undelivered = append(undelivered, nft.Rule{known, inL4, refuse}, nft.Rule{fullTCP, nft.MatchSyn{Not: true}, reset},
		nft.Rule{nft.Drop})
	translated = append(translated,
		nft.Rule{nft.In(v.Name("hairpin"), saddr, daddr), nft.Masquerade{}},
		nft.Rule{nft.In(v.Name("local"), daddr), nft.Return},
		nft.Rule{nft.In(v.Name("local"), saddr), nft.In(v.Name("cluster"), saddr), nft.Return},
	)
	translated = append(append(translated, t.gate.fromBehindNAT(v)...), nft.Rule{nft.MatchLocal{F: saddr}, nft.Return})
	translated = append(translated, t.unmaskedDevices(v)...)
	if t.marks != 0 {
		if a := t.resolver(v); a.IsValid() { // a stand-in is no workload, whose replies would return here
			translated = append(translated, nft.Rule{nft.MatchAddr{F: v.OrigDaddr(), Prefix: host(a)}, nft.Masquerade{}})
		}
		translated = append(translated, unchanged(v))
	}
	for _, p := range t.serviceRanges(v) {
		translated = append(translated, nft.Rule{nft.MatchAddr{F: v.OrigDaddr(), Prefix: p}, nft.Masquerade{}})
	}
	translated = append(translated, nft.Rule{inL4, nft.In(v.Name("remote"), target...), nft.Masquerade{}})
	return guard, []nft.Chain{
		{Name: v.Name("dispatch"), Rules: dispatch},
		{Name: v.Name("vip"), Rules: vip},
		{Name: v.Name("external"), Rules: externalRules(v, slices.Concat(t.boundary.ToLANAddrs(v), served))},
		filter.AdmitExternal(v),
		{Name: v.Name("unserved"), Rules: unserved},
		{Name: v.Name("host"), Rules: ports},
		{Name: v.Name("guard"), Rules: guard},
		{Name: v.Name("resolver"), Rules: resolver},
		{Name: v.Name("undelivered"), Rules: undelivered},
		{Name: v.Name("translated"), Rules: translated},
	}
}
