package passon

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
)

// tableName is that of a table in the families ip and ip6. Family inet cannot duplicate packets.
const tableName = nft.TableName + "-passon"

const (
	// firstTTL replaces the client's TTL, and each hop lowers it. No client's packet arrives with such a value by
	// itself, since hosts begin at 64, 128 or 255.
	firstTTL = 180
	lastTTL  = firstTTL - maxHops
	// unsureTTL takes its place if the first node is unsure. The last one may not know yet that this node has returned.
	unsureTTL = firstTTL + 1 + maxHops
	// seenTime is how long the kernel remembers a new connection to an address.
	seenTime = 10 * time.Second
	// maxUnclaimed bounds the connections in their grace time. Further ones are reset at once.
	maxUnclaimed = 1 << 16
)

var tcp = nft.MatchProto{Proto: nft.TCP}

func emptyTable(v nft.Version) nft.TableSpec {
	return nft.TableSpec{Family: [...]string{nft.V4: "ip", nft.V6: "ip6"}[v], Name: tableName}
}

func seconds(d time.Duration) uint32 { return uint32(d / time.Second) }

// ruleset collects the rules of one IP version by the names of their chains.
type ruleset struct {
	v     nft.Version
	rules map[string][]nft.Rule
	index func(dev string) int
}

func (r *ruleset) add(chain string, stmts ...nft.Stmt) {
	r.rules[chain] = append(r.rules[chain], stmts)
}

// send adds a rule that sends the packets of a match to a hop, if there is one. They are dropped while its tunnel is
// missing, and the sender repeats them.
func (r *ruleset) send(chain string, hop Hop, match ...nft.Stmt) {
	r.duplicate(chain, hop, nft.Drop, match...)
}

// duplicate is send with a verdict for the original packet.
func (r *ruleset) duplicate(chain string, hop Hop, verdict nft.Stmt, match ...nft.Stmt) {
	if !hop.Via.IsValid() {
		return
	}
	if index := r.index(hop.Dev); index != 0 || hop.Dev == "" {
		match = append(match, nft.Count{}, nft.Duplicate{To: hop.Via, Index: index})
	}
	r.add(chain, append(match, verdict)...)
}

// table returns the table of an IP version, which has no chains if it is not needed. index returns that of a device,
// or 0. README.md explains the chains.
func (p *plan) table(v nft.Version, index func(dev string) int) nft.TableSpec {
	out, r := emptyTable(v), &ruleset{v, map[string][]nft.Rule{}, index}
	targets := slices.DeleteFunc(slices.Clone(p.targets), func(t target) bool { return nft.VersionOf(t.prefix.Addr()) != v })
	if len(targets) == 0 {
		return out
	}
	p.entry(r)
	var addrs []netip.Addr
	for i := range targets {
		t := &targets[i]
		if t.prefix.IsSingleIP() {
			addrs = append(addrs, t.prefix.Addr())
		}
		r.target(t, p.devices)
	}
	r.unclaimed()
	addr := nft.AddrKind(v)
	conn := []nft.Kind{addr, nft.KindPort, addr, nft.KindPort}
	out.Sets = []nft.Set{nft.SetOf("addrs", []nft.Kind{addr}, addrs, nft.Key(nil).Addr),
		{Name: "seen", Key: []nft.Kind{addr}, Learned: 2 * state.MaxCarried},
		{Name: "direct", Key: []nft.Kind{addr, addr}, Learned: maxUnclaimed},
		{Name: "waiting", Key: conn, Learned: maxUnclaimed}, {Name: "waited", Key: conn, Learned: maxUnclaimed}}
	out.Chains = []nft.Chain{
		{Name: "pre", Type: "filter", Hook: "prerouting", Priority: -105},  // after the trust boundary, before translation
		{Name: "post", Type: "filter", Hook: "postrouting", Priority: 105}, // after translation
		{Name: "unknown"}, {Name: "served"}, {Name: "from_client"}, {Name: "from_node"}, {Name: "unclaimed"},
		{Name: "wait"}, {Name: "replies"}}
	if len(r.rules["relayed"]) > 0 {
		out.Chains = append(out.Chains, nft.Chain{Name: "relayed", Type: "filter", Hook: "prerouting", Priority: -300})
	}
	if slices.ContainsFunc(targets, func(t target) bool { return t.watched }) {
		r.watch()
		out.Chains = append(out.Chains, nft.Chain{Name: "watch"})
		out.Sets = append(out.Sets, nft.Set{Name: unansweredSet, Key: conn, Learned: maxUnclaimed},
			nft.Set{Name: awaitedSet, Key: conn, Learned: maxUnclaimed})
	}
	for i := range out.Chains {
		out.Chains[i].Rules = r.rules[out.Chains[i].Name]
	}
	return out
}

// fromNode matches the packets that another node has passed on.
func fromNode(v nft.Version, devices string, more ...nft.Stmt) nft.Rule {
	rule := nft.Rule{nft.MatchTTL{V: v, Min: lastTTL, Max: unsureTTL}}
	if devices != "" {
		rule = append(rule, nft.MatchDevice{F: nft.Iif, Pattern: devices})
	}
	return append(rule, more...)
}

// entry adds the rules that come before those of the targets.
func (p *plan) entry(r *ruleset) {
	v := r.v
	r.add("pre", nft.MatchState{States: nft.Established | nft.Related | nft.Untracked}, nft.Accept)
	r.add("pre", nft.In("addrs", v.Daddr()), nft.GoTo("unknown"))
	// A relayed reply may come before the rule that leaves it untracked. Its entry would swallow the connection.
	r.add("pre", fromNode(v, p.devices, nft.In("addrs", v.Saddr()), tcp, nft.Drop)...)
	r.add("post", tcp, nft.MatchSyn{}, nft.In("addrs", v.Saddr()), nft.GoTo("replies"))
	r.add("replies", nft.MatchState{States: nft.Untracked}, nft.Accept)
	for _, local := range p.inside {
		if nft.VersionOf(local.Addr()) == v {
			r.add("unknown", nft.MatchAddr{F: v.Saddr(), Prefix: local}, nft.Accept)
			r.add("replies", nft.MatchAddr{F: v.Daddr(), Prefix: local}, nft.Accept)
		}
	}
	seen := nft.Rule{}
	for _, dev := range append(hostfw.RuntimeBridges(), "lo") {
		seen = append(seen, nft.MatchDevice{F: nft.Iif, Not: true, Pattern: dev})
		r.add("replies", nft.MatchDevice{F: nft.Oif, Pattern: dev}, nft.Accept)
	}
	r.add("unknown", nft.MatchDevice{F: nft.Iif, Pattern: "lo"}, nft.Accept)
	if headers := [...]int{nft.V4: 40, nft.V6: 60}[v]; p.mtu > headers { // segments must fit into a tunnel
		clamp := nft.ClampMSS{Size: uint16(p.mtu - headers)}
		r.add("replies", tcp, nft.MatchSyn{}, clamp)
		r.add("unknown", tcp, nft.MatchSyn{}, clamp)
	}
	r.add("unknown", tcp, nft.MatchSyn{Not: true}, nft.Jump("served"))
	for _, errors := range [...][]nft.MatchICMP{nft.V4: {{First: 3, Last: 3}, {First: 11, Last: 12}},
		nft.V6: {{V: nft.V6, First: 1, Last: 4}}}[v] {
		r.add("unknown", errors, nft.Jump("from_client"))
	}
	// No rule translates or refuses it, so it would bounce between this node and the router until its TTL ends.
	r.add("unknown", nft.MatchState{States: nft.Invalid}, nft.MatchReturn{V: v}, nft.Drop)
	r.add("unknown", append(seen, nft.In("addrs", v.Daddr()),
		nft.Note{Fields: []nft.Field{v.Daddr()}, Set: "seen", Seconds: seconds(seenTime)})...)
	r.add("from_client", fromNode(v, p.devices, nft.GoTo("from_node"))...)
	for _, last := range []uint8{lastTTL, unsureTTL - maxHops} {
		r.add("from_node", nft.MatchTTL{V: v, Min: last, Max: last}, nft.GoTo("unclaimed"))
	}
	r.add("unclaimed", nft.MatchTTL{V: v, Min: unsureTTL - maxHops, Max: unsureTTL}, nft.Jump("wait"))
}

func (r *ruleset) target(t *target, devices string) {
	to := nft.MatchAddr{F: r.v.Daddr(), Prefix: t.prefix}
	if !t.prefix.IsSingleIP() {
		r.add("pre", to, nft.GoTo("unknown"))
	}
	for _, p := range t.ports {
		rule := nft.Rule{to, tcp, nft.MatchPortBelow{F: nft.Dport, Not: true, Port: p.first}}
		if p.last+1 != 0 {
			rule = append(rule, nft.MatchPortBelow{F: nft.Dport, Port: p.last + 1})
		}
		r.add("served", append(rule, nft.GoTo("from_client"))...)
	}
	count := nft.SetTTL{V: r.v, TTL: firstTTL}
	if t.unsure {
		count.TTL = unsureTTL
	}
	if t.watched {
		r.add("from_client", to, tcp, nft.Jump("watch"))
	}
	if t.strict {
		conn := ofRequest(r.v)
		r.add("from_client", append([]nft.Stmt{to, tcp, nft.NotIn(unansweredSet, conn...)}, await(conn, silenceTime)...)...)
	}
	r.send("from_client", t.first, to, count)
	r.send("from_node", t.next, to)
	if t.unsure {
		r.add("from_client", to, tcp, nft.Jump("wait"))
		r.add("unclaimed", to, tcp, nft.Jump("wait"))
	}
	r.relay(t, devices)
}

// unclaimed adds the rules for segments that no node knows. None that came from a node is ever translated: firewalls
// and the trust boundary would take the tunnel for its origin.
func (r *ruleset) unclaimed() {
	r.add("from_node", nft.GoTo("unclaimed"))
	r.add("unclaimed", tcp, nft.Count{}, nft.Reject{Reset: true})
	r.add("unclaimed", nft.Drop)
	conn := ofRequest(r.v)
	const remembered = 3 * time.Minute // more than the longest interval between retransmissions
	r.add("wait", tcp, nft.NotIn("waited", conn...), nft.Note{Fields: conn, Set: "waited", Seconds: seconds(remembered)},
		nft.Note{Fields: conn, Set: "waiting", Seconds: seconds(grace)})
	r.add("wait", tcp, nft.In("waiting", conn...), nft.Drop)
}
