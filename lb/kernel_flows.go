package lb

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"nodenet/internal/base/reconcile"
	"nodenet/lb/flowcache"
)

// FlowsName is the name of the table with a flowtable: the packets of established connections
// between workloads of two nodes skip routing, connection tracking and all chains.
//
//	workload ─► bridge nn-pods ─► flowtable ─────────────────► nv-pods ─► other node
//	                                  └─► route ─► forward ─► ┘ packets that begin or end a connection
//
// The rule that adds a connection comes after the chains of other programs, so all of them have let
// its packets pass. When somebody changes rules, the table is made anew: the next packet of each
// connection passes all chains again. Connections that are translated or have a mark are not added.
// Policies are about new connections only, so they need nothing here. When a route or its MTU changes,
// the kernel itself looks the way up again (nf_flow_dst_check).
//
// The packets of the tunnels themselves are not tracked, as in Antrea and Calico: no answer ever belongs
// to them, and thousands of flows would fill the table. With another program's firewall for packets of
// this host they are, because it may ask for their state.
//
// Busy connections skip even more, see package flowcache. Connection tracking then misses most of their
// packets, and may forget them after five idle minutes. That matters only to policies and to rules of other
// programs. If there are any, the table keeps the packets that are still tracked out of the cache.
//
// The kernel removes the table when the daemon ends. Packets then take the longer way.
const FlowsName = "nodenet-flows"

// flows is that table. It is not safe for concurrent use.
type flows struct {
	conn     *nftables.Conn
	offloads bool     // the kernel has flowtables
	links    []string // that it was made for
	devices  []string // those of them that were there
	legacy   bool     // with tables of iptables-legacy, whose changes nobody reports
	policed  bool     // with policies for workloads of this node
	since    uint32   // generation of the ruleset before
	err      error    // why it could not be made
}

// openFlows returns nil if nftables cannot be opened.
func openFlows() *flows {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil
	}
	// Before Linux 5.14, which brought this setting, idle connections that had been in a flowtable were
	// forgotten after two minutes.
	_, err = os.Stat("/proc/sys/net/netfilter/nf_flowtable_tcp_timeout")
	return &flows{conn: c, offloads: err == nil}
}

func (f *flows) close() {
	if f != nil {
		_ = f.conn.CloseLasting()
	}
}

// keepFlows makes the table anew if devices have come or gone, or if rules have changed. A failure
// is only logged, and the next tick tries again: the last daemon's table may still be there, and some
// kernels lack a module.
func (b *LB) keepFlows(why reconcile.Why) {
	f := b.flows
	if f == nil || b.index == nil || len(b.index.base.Tunnels) == 0 {
		return
	}
	t := &b.index.base
	_, classes := b.index.pol.counts()
	stale := b.watch.interfered(f.since) || f.policed != (classes > 0)
	if why != reconcile.Tick && !stale && len(f.devices) == len(f.links) && slices.Equal(f.links, t.Links) {
		return
	}
	devices, names := present(t.Links)
	legacy := len(legacyTables("ip"))+len(legacyTables("ip6")) > 0
	if len(devices) == 0 || !stale && f.err == nil && legacy == f.legacy && slices.Equal(devices, f.devices) {
		return
	}
	f.links, f.devices, f.legacy, f.policed = t.Links, devices, legacy, classes > 0
	var cached flowcache.Devices
	if f.since, f.err = b.opt.Kernel.Generation(); f.err == nil {
		seen := (&kernel{conn: f.conn}).seenByOthers()
		var chains []Chain
		if !seen.local && !legacy {
			chains = b.untrackedTunnels()
		}
		stateful := seen.forwarded || legacy || f.policed
		useful := !seen.frames && (f.offloads || !stateful) // without a flowtable, all routed packets are tracked
		if f.err = f.make(names, t.Tunnels, chains, useful && stateful); f.err == nil && useful {
			cached = flowcache.Devices{Bridges: t.Links, Tunnels: t.Tunnels}
		}
	}
	b.cache.Set(b.index.view.Rev, cached)
	if f.err != nil {
		b.log.Debug("established connections take the longer way", "table", FlowsName, "err", f.err)
	}
}

// present returns those of some devices that are there, with their numbers and without.
func present(links []string) (devices, names []string) {
	all, _ := net.Interfaces()
	for _, i := range all {
		if slices.Contains(links, i.Name) {
			devices, names = append(devices, fmt.Sprint(i.Name, " ", i.Index)), append(names, i.Name)
		}
	}
	return devices, names
}

// untrackedTunnels returns the chains that keep tunnels out of connection tracking.
func (b *LB) untrackedTunnels() []Chain {
	self := b.index.view.NodeByID(b.index.env.l.Self)
	if self == nil || !self.Underlay.IsValid() {
		return nil
	}
	v := versionOf(self.Underlay)
	var in, out []Rule
	for _, p := range self.TunnelPorts {
		rule := func(f Field) Rule {
			return Rule{MatchProto{UDP}, MatchPort{dport, p}, MatchAddr{F: f, Prefix: host(self.Underlay)}, Notrack{}}
		}
		in, out = append(in, rule(v.daddr())), append(out, rule(v.saddr()))
	}
	return []Chain{{Name: "tunnels_in", Type: "filter", Hook: "prerouting", Priority: -300, Rules: in},
		{Name: "tunnels_out", Type: "filter", Hook: "output", Priority: -300, Rules: out}}
}

// seen is the traffic that rules of other programs look at.
type seen struct {
	local     bool // packets to or from this host itself
	forwarded bool
	frames    bool // on bridges and devices
}

// seenByOthers assumes the most if it cannot list the rules.
func (k *kernel) seenByOthers() (s seen) {
	chains, err := k.conn.ListChains()
	if err != nil {
		return seen{true, true, true}
	}
	for _, c := range chains {
		if strings.HasPrefix(c.Table.Name, TableName) || c.Hooknum == nil || c.Table.Family == nftables.TableFamilyARP {
			continue
		}
		if rules, err := k.rulesOf(c); err == nil && len(rules) == 0 {
			continue
		}
		const inetIngress = 5 // NF_INET_INGRESS
		switch family, hook := c.Table.Family, *c.Hooknum; {
		case family == nftables.TableFamilyBridge || family == nftables.TableFamilyNetdev || hook == inetIngress:
			s.frames = true
		case hook == *nftables.ChainHookInput || hook == *nftables.ChainHookOutput:
			s.local = s.local || c.Type != nftables.ChainTypeNAT
		default:
			s.forwarded = true
		}
	}
	return s
}

// make replaces the table, and with it forgets all connections. With veto, the flow cache gets no tracked packets.
func (f *flows) make(devices, tunnels []string, untracked []Chain, veto bool) error {
	at := &nftables.Table{Name: FlowsName, Family: nftables.TableFamilyINet, Flags: nftables.TableFlagOwner}
	f.conn.AddTable(at) // so that it is there to be deleted
	f.conn.DelTable(at)
	chain := Chain{Name: "forward", Type: "filter", Hook: "forward", Priority: 1000}
	if veto { // packets of services are never cached, and pay for one comparison
		chain.Rules = []Rule{{MatchDNAT{}, accept},
			{fullTCP, in("links", oif), in("links", iif), MatchPriority{Mask: ^class(0)}, PutPriority{flowcache.Veto}}}
	}
	if err := addTable(f.conn, at, &TableSpec{Family: "inet", Chains: append(untracked, chain), Sets: []Set{
		setOf("links", []Kind{KindIfname}, devices, key(nil).ifname),
		setOf("tunnels", []Kind{KindIfname}, tunnels, key(nil).ifname),
	}}); err != nil {
		return err
	}
	if !f.offloads {
		return explain(f.conn.Flush())
	}
	flowtable := &nftables.Flowtable{Table: at, Name: "established", Flags: nftables.FlowtableFlagsCounter}
	for _, d := range devices {
		flowtable.Devices = append(flowtable.Devices, d+"\x00") // without the end it may stand for all that begin so
	}
	f.conn.AddFlowtable(flowtable)
	const assured, translated = 1 << 2, 1<<4 | 1<<5 // IPS_ASSURED, IPS_SRC_NAT and IPS_DST_NAT
	bits := binaryutil.NativeEndian.PutUint32
	f.conn.AddRule(&nftables.Rule{Table: at, Chain: &nftables.Chain{Name: chain.Name, Table: at}, Exprs: append(
		compile(at.Family, Rule{in("tunnels", oif), in("links", iif), MatchMark{Not: true, Bits: ^uint32(0)}}),
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: bits(assured | translated), Xor: bits(0)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: bits(assured)},
		&expr.FlowOffload{Name: flowtable.Name},
	)})
	return explain(f.conn.Flush())
}
