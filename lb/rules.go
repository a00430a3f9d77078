package lb

import (
	"net/netip"
	"slices"
)

// TableName is the name of our tables, in the families inet and bridge.
const TableName = "nodenet"

// Ruleset returns the nftables objects of a table. It is pure.
//
// The ranges and the resolvers are constants of the rules; everything else is
// data in sets, so that only a change of those replaces the rules.
func (t Table) Ruleset() Ruleset {
	inet := TableSpec{Family: "inet", Name: TableName}
	elems, made := t.elems, newChainset().with(t.made)
	for i := range t.Frontends {
		elems.add(&t.Frontends[i], new(Frontend))
		made.need(&t.Frontends[i])
	}
	elems.sort()
	inet.Sets = slices.Concat(elems.of("inet"), t.smallSets(), t.networkSets(), made.bucketSets())
	inet.Chains = slices.Concat(t.chains(), policyChains(t.toStandIn(accept)), fence(), made.chains())
	addrs := slices.Clone(t.Addrs)
	for _, v := range versions {
		if a := t.resolver(v); a.IsValid() {
			addrs = append(addrs, a)
		}
	}
	return Ruleset{Tables: []TableSpec{inet, t.bridgeTable()}, Addrs: addrs, routes: t.routes}
}

var (
	inL4    = in("l4", proto)
	accept  = Do{Verb: "accept"}
	drop    = Do{Verb: "drop"}
	goBack  = Do{Verb: "return"}
	reset   = Reject{Reset: true}
	fullTCP = MatchProto{TCP}
)

// refuseSCTP ends an attempt to associate at once. After a port unreachable
// error SCTP goes on trying (RFC 9260 §10, ICMP8 and ICMP9). For IPv6 the right
// error is a parameter problem, which no rule can send.
func refuseSCTP(matches ...Stmt) Rule {
	return append(matches, MatchProto{SCTP}, Reject{V: V4, Protocol: true})
}

// never are the host's own addresses on which node ports and published ports do
// not answer: on every other host they mean that host itself.
func never(v Version) []netip.Prefix {
	if v == V6 {
		return []netip.Prefix{netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("fe80::/10")}
	}
	return []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
}

func icmp(v Version) uint8 { return [...]uint8{V4: ICMP, V6: ICMPv6}[v] }

func echoRequest(v Version) MatchICMP {
	t := [...]uint8{V4: 8, V6: 128}[v]
	return MatchICMP{v, t, t}
}

// neighbours are the messages of neighbour discovery (RFC 4861 §4).
var neighbours = MatchICMP{V6, 133, 137}

func host(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

func jump(chain string) Do { return Do{"jump", chain} }

func goTo(chain string) Do { return Do{"goto", chain} }

func in(set string, fields ...Field) MatchSet { return MatchSet{Fields: fields, Set: set} }

func notIn(set string, fields ...Field) MatchSet {
	return MatchSet{Fields: fields, Not: true, Set: set}
}

// chains returns the fixed part of table inet. IPv4 comes first everywhere,
// and IPv6 costs it one comparison where a chain is left unmatched.
func (t *Table) chains() []Chain {
	_, chains := t.versionChains(V4)
	guard6, chains6 := t.versionChains(V6)
	// Whatever is refused has no flow: nearly all packets pay for one comparison.
	guard := []Rule{{MatchState{Established | Untracked}, accept}, {MatchPriority{Mask: afterMask, Value: after}, jump("marked")},
		{jump("guard")}}
	if len(guard6) > 0 {
		guard = append(guard, Rule{MatchIPv6{}, jump("guard6")})
	}
	guardOut := guard
	if t.marks != 0 { // way_back has it for the packets of others
		guardOut = append([]Rule{t.ended()}, guard...)
	} else {
		guard = append([]Rule{toRefusals()}, guard...)
	}
	dispatch := []Rule{{jump("dispatch")}, {MatchIPv6{}, jump("dispatch6")}}
	pre := slices.Concat(dispatch, t.toShadows())
	for _, v := range versions {
		pre = append(pre, returning(v))
	}
	forward := []Rule{clampRule()}
	if t.hasInternal() {
		forward = append(forward, Rule{jump("internals")})
	}
	forward = append(forward, Rule{MatchState{Established | Related}, accept}, Rule{goTo("permit")})
	post := []Rule{{MatchDNAT{}, jump("translated")}}
	for _, v := range versions {
		if v == V6 {
			post = append(post, Rule{MatchIPv6{}, MatchDNAT{}, jump("translated6")})
		}
		post = append(post, Rule{in(v.name("masq"), v.saddr()), notIn(v.name("cluster"), v.daddr()),
			notIn("links", oif), Masquerade{}})
	}
	var raw []Chain
	if !t.held {
		raw = t.untracked()
	}
	return slices.Concat(raw, t.wayBack(), t.fromCard(), []Chain{
		{Name: "pre", Type: "nat", Hook: "prerouting", Priority: -100, Rules: pre},
		{Name: "out", Type: "nat", Hook: "output", Priority: -100, Rules: append(toListeners(), dispatch...)},
		{Name: "guard_pre", Type: "filter", Hook: "prerouting", Priority: -90, Rules: guard},
		{Name: "guard_out", Type: "filter", Hook: "output", Priority: -90, Rules: guardOut},
		{Name: "forward", Type: "filter", Hook: "forward", Priority: 0, Rules: forward},
		{Name: "post", Type: "nat", Hook: "postrouting", Priority: 100, Rules: post},
		t.internals(), refusals(),
	}, chains, chains6, marked())
}

// toListeners leads the host's own packets to a port published on loopback to the
// daemon's listener for it, see loopback.go.
func toListeners() (out []Rule) {
	for _, v := range versions {
		out = append(out, Rule{MatchAddr{F: v.daddr(), Prefix: never(v)[0]}, inL4,
			DNATMap{V: v, Fields: []Field{v.daddr(), proto, dport}, Map: v.name("publish")}})
	}
	return out
}

// clampRule lowers the maximum segment size that a SYN asks for on its way into
// a tunnel. A host behind a link of 1500 bytes, or a workload whose interface
// kept an older MTU, asks for segments that the tunnel cannot carry whole, and
// path MTU discovery (RFC 1191, RFC 8201) finds that out only if no firewall on
// the way drops the ICMP errors. Connections of the node itself need no rule:
// their peers answer through the tunnel with the MTU of their own links.
func clampRule() Rule {
	return Rule{fullTCP, MatchSyn{}, in("tunnels", oif), ClampMSS{}}
}

// internals isolates internal networks. Forwarded packets get there only if there are
// such networks.
func (t *Table) internals() Chain {
	out := Chain{Name: "internals"}
	if !t.hasInternal() {
		return out
	}
	from, to := in("internal", iif), in("internal", oif)
	out.Rules = append(t.toStandIn(goBack), Rule{in("switched", iif, oif), goBack})
	for _, v := range versions {
		outside := notIn(v.name("inside"), v.saddr(), v.daddr())
		out.Rules = append(out.Rules, Rule{from, outside, drop}, Rule{to, outside, drop})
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
func marked() []Chain {
	refused := MatchPriority{Mask: ^class(0), Value: refusing}
	rules := []Rule{{refused, fullTCP, reset}, refuseSCTP(refused)}
	for _, v := range versions {
		rules = append(rules, Rule{refused, Reject{V: v}})
	}
	return []Chain{
		{Name: "marked", Rules: append(rules, Rule{Vmap{proto, "learners"}}, Rule{PutPriority{}})},
		{Name: "later", Rules: []Rule{{accept}}},
	}
}

// versionChains returns the chains that exist for each version, and the rules of guard
// again.
func (t *Table) versionChains(v Version) (guard []Rule, chains []Chain) {
	var dispatch, vip, unserved, resolver, undelivered, translated []Rule
	saddr, daddr := v.saddr(), v.daddr()
	target := []Field{daddr, proto, dport}
	known := in(v.name("vips"), daddr)
	// The kernel limits ICMPv6 errors (net.ipv6.icmp.ratelimit): a refused datagram
	// may stay without an answer. TCP is always reset.
	refuse := Reject{V: v}
	if a := t.resolver(v); a.IsValid() {
		to, from := MatchAddr{F: daddr, Prefix: host(a)}, MatchAddr{F: saddr, Prefix: host(a)}
		dispatch = []Rule{{to, inL4, SetPriority{target, v.name("svc")}, Vmap{priority, "bkt"}}, {to, goBack}}
		translated = []Rule{{from, Masquerade{}}} // a client on the node itself, whose question goes to a stand-in
		guard = []Rule{{to, goTo(v.name("resolver"))}}
		// ICMP errors about answers belong to DNS; a client on the node itself
		// has the resolver's address as its source, and gets the answers of
		// stand-ins and the resets that these rules send.
		resolver = []Rule{
			{MatchState{Established | Related}, accept},
			{MatchProto{icmp(v)}, accept},
			{inL4, MatchPort{dport, 53}, accept},
			{from, inL4, MatchPort{sport, 53}, accept},
			{fullTCP, reset},
		}
		if v == V4 {
			resolver = append(resolver, refuseSCTP())
		}
		resolver = append(resolver, Rule{refuse})
		vip = []Rule{{echoRequest(v), known, DNATAddr{a}}}
		unserved = []Rule{{echoRequest(v), DNATAddr{a}}}
	}
	served := []Rule{
		{inL4, SetPriority{target, v.name("svc")}, Vmap{priority, "bkt"}},
		{inL4, SetPriority{target, v.name("rangesvc")}, Vmap{priority, "bkt"}},
	}
	// An address of the host's own has other ports than ours.
	vip = append(append(vip, served...), Rule{MatchLocal{daddr}, goTo(v.name("host"))})
	unserved = append(unserved, Rule{inL4, PutPriority{refusing}})
	if p := t.serviceRange(v); p.IsValid() {
		ranged := MatchAddr{F: daddr, Prefix: p}
		dispatch = append(dispatch, Rule{ranged, goTo(v.name("vip"))})
		guard = append(guard, Rule{ranged, goTo(v.name("undelivered"))})
	}
	dispatch = append(dispatch, Rule{in(v.name("external"), daddr), goTo(v.name("external"))})
	var own Rule
	for _, p := range never(v) {
		own = append(own, MatchAddr{F: daddr, Not: true, Prefix: p})
	}
	dispatch = append(dispatch, append(own, MatchLocal{daddr}, goTo(v.name("host"))))
	ports := []Rule{
		{inL4, DNATMap{V: v, Fields: target, Map: v.name("publish")}},
		{inL4, DNATMap{V: v, Fields: []Field{proto, dport}, Map: v.name("publishany")}},
		{inL4, SetPriority{[]Field{proto, dport}, v.name("npsvc")}, Vmap{priority, "bkt"}},
	}
	if v == V6 {
		// A host that has a route to a virtual address on its own link must be
		// able to ask for it.
		undelivered = []Rule{{neighbours, accept}}
	}
	undelivered = append(undelivered, Rule{in(v.name("shared"), daddr), goBack})
	// A reset for a packet that conntrack cannot place would kill a good flow.
	undelivered = append(undelivered, Rule{MatchState{Invalid}, drop}, Rule{known, fullTCP, reset})
	if v == V4 {
		undelivered = append(undelivered, refuseSCTP(known))
	}
	// An address that has no service any more resets the connections that it had.
	undelivered = append(undelivered, Rule{known, inL4, refuse}, Rule{fullTCP, MatchSyn{Not: true}, reset}, Rule{drop})
	translated = append(translated,
		Rule{in(v.name("hairpin"), saddr, daddr), Masquerade{}},
		Rule{in(v.name("local"), daddr), goBack},
		Rule{in(v.name("local"), saddr), in(v.name("cluster"), saddr), goBack},
		Rule{MatchLocal{saddr}, goBack},
	)
	if t.marks != 0 {
		if a := t.resolver(v); a.IsValid() { // a stand-in is no workload, whose replies would return here
			translated = append(translated, Rule{MatchAddr{F: v.origDaddr(), Prefix: host(a)}, Masquerade{}})
		}
		translated = append(translated, unchanged(v))
	}
	if p := t.serviceRange(v); p.IsValid() {
		translated = append(translated, Rule{MatchAddr{F: v.origDaddr(), Prefix: p}, Masquerade{}})
	}
	translated = append(translated, Rule{inL4, in(v.name("remote"), target...), Masquerade{}})
	return guard, []Chain{
		{Name: v.name("dispatch"), Rules: dispatch},
		{Name: v.name("vip"), Rules: vip},
		{Name: v.name("external"), Rules: externalRules(v, served)},
		{Name: v.name("unserved"), Rules: unserved},
		{Name: v.name("host"), Rules: ports},
		{Name: v.name("guard"), Rules: guard},
		{Name: v.name("resolver"), Rules: resolver},
		{Name: v.name("undelivered"), Rules: undelivered},
		{Name: v.name("translated"), Rules: translated},
	}
}
