package lb

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/lb/flowcache"
	"nodenet/lb/nft"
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
// The kernel reports no change of an ipset or of iptables-legacy, so there is no flowtable beside those.
// Policies are about new connections only, so they need nothing here. When a route or its MTU changes,
// the kernel itself looks the way up again (nf_flow_dst_check).
//
// The packets of the tunnels themselves are not tracked, as in Antrea and Calico: no answer ever belongs
// to them, and thousands of flows would fill the table. With another program's firewall for packets of
// this host they are, because it may ask for their state.
//
// Busy connections skip even more, also those to services: see package flowcache. Neither path is used while another
// program's rule limits or inspects the packets of established connections.
//
// The kernel removes the table when the daemon ends. Packets then take the longer way.
const FlowsName = "nodenet-flows"

// flows is that table. It is not safe for concurrent use.
type flows struct {
	conn     *nft.Conn
	offloads bool     // the kernel has flowtables
	made     bool     // the kernel has the table
	links    []string // that it was made for
	devices  []string // those of them that were there
	nic      string   // of the tunnels
	gate     string   // the interface that encrypts their packets
	others   int      // otherRules.changes at that time
	err      error    // why it could not be made
}

// openFlows returns nil if nftables cannot be opened.
func openFlows() *flows {
	c, err := nft.Open()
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
		_ = f.conn.Close()
	}
}

// keepFlows makes the table anew if devices have come or gone, or if rules have changed. A failure
// is only logged, and the next tick tries again: the last daemon's table may still be there, and some
// kernels lack a module.
func (b *LB) keepFlows(why reconcile.Why) {
	f := b.flows
	if b.index == nil {
		return
	}
	t := &b.index.base
	if f == nil {
		b.keepCacheOff(t)
		return
	}
	b.untrackTunnels()
	seen := &b.others
	stale := f.others != seen.changes || f.nic != t.boundary.Underlay || f.gate != t.gate.link
	if why != reconcile.Tick && !stale && len(f.devices) == len(f.links) && slices.Equal(f.links, t.Links) {
		return
	}
	devices, names := present(t.Links)
	same := slices.Equal(devices, f.devices) && slices.Equal(f.links, t.Links) // a device may go before its name does
	if len(devices) == 0 || !stale && f.err == nil && same {
		return
	}
	f.links = t.Links
	f.devices = devices
	f.others = seen.changes
	f.nic = t.boundary.Underlay
	f.gate = t.gate.link
	f.err = f.make(names, t.Tunnels, seen)
	if f.err != nil {
		b.log.Debug("established connections take the slow path", "table", FlowsName, "err", f.err)
	}
	b.cache.Set(b.index.view.Rev, flowcache.Devices{Bridges: t.Links, Tunnels: t.Tunnels, NIC: f.nic,
		Encrypted: t.gate.link != "", Marks: seen.Marks || seen.Helpers, EachUDP: seen.EachForwardedUDP != nil,
		Off: seen.obstacle(), TunnelOff: seen.tunnelObstacle()})
}

// keepCacheOff gives the flow cache its reason, for status.
func (b *LB) keepCacheOff(t *Table) {
	if b.cacheOff || len(t.Links) == 0 {
		return
	}
	b.cacheOff = true
	off := flowcache.ErrUnsupported
	if b.opt.SlowPath {
		off = errors.New("the Nodefile has slow_path")
	}
	b.cache.Set(b.index.view.Rev, flowcache.Devices{Off: off})
}

// forgetShortcuts makes the next packet of each connection pass all rules: at once in the flow cache, and in the
// flowtable at the end of this pass.
func (b *LB) forgetShortcuts() {
	b.cache.Forget()
	if b.flows != nil {
		b.flows.devices = nil
	}
}

// present returns those of some devices that are there, with their numbers and without.
func present(links []string) (devices, names []string) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil
	}
	defer unix.Close(fd)
	for _, name := range links { // a list of all links would hold up containers that start
		if r, err := unix.NewIfreq(name); err == nil && unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, r) == nil {
			devices, names = append(devices, fmt.Sprint(name, " ", r.Uint32())), append(names, name)
		}
	}
	return devices, names
}

// untrackTunnels keeps the packets of tunnels out of conntrack, unless another program may ask for their state.
func (b *LB) untrackTunnels() {
	var ends []netip.AddrPort
	if len(b.index.base.Tunnels) > 0 && !b.others.Local && !b.others.legacy {
		ends = tunnelEnds(b.index.view.NodeByID(b.index.env.l.Self))
	}
	was := b.hold.tunnels
	if slices.Equal(ends, was) {
		return
	}
	b.hold.tunnels = ends
	if err := b.hold.setUntracked(&b.index.base); err != nil {
		b.hold.tunnels = was
		b.log.Warn("tracking of tunnel packets not changed", "table", HoldName, "err", err)
	}
}

// tunnelEnds returns a node's addresses and ports in the packets of its tunnels. The node may be nil.
func tunnelEnds(n *state.NodeView) (ends []netip.AddrPort) {
	if n == nil {
		return nil
	}
	for _, port := range n.TunnelPorts {
		if n.WireGuard != nil {
			ends = append(ends, netip.AddrPortFrom(n.WireGuard.Addr, port))
		}
		if n.Underlay.IsValid() {
			ends = append(ends, netip.AddrPortFrom(n.Underlay, port))
		}
	}
	return ends
}

// untrackedTunnels returns the rules for the packets of some ends. own is the field that has this node's address.
// The port comes first, because the kernel reads it without a call.
func untrackedTunnels(ends []netip.AddrPort, own func(nft.Version) nft.Field) (rules []nft.Rule) {
	for _, end := range ends {
		rules = append(rules, nft.Rule{nft.MatchPort{F: nft.Dport, Port: end.Port()}, nft.MatchProto{Proto: nft.UDP},
			nft.MatchAddr{F: own(nft.VersionOf(end.Addr())), Prefix: host(end.Addr())}, nft.Notrack{}})
	}
	return rules
}

// make replaces the table, and with it forgets all connections. There is none without tunnels, or beside rules that
// may judge the packets of a connection differently.
func (f *flows) make(devices, tunnels []string, seen *otherRules) error {
	if !f.offloads || len(tunnels) == 0 || seen.Volatile || seen.legacy || seen.EachForwarded != nil {
		return f.remove()
	}
	rule := nft.Rule{nft.In("tunnels", nft.Oif), nft.In("links", nft.Iif), nft.MatchMark{Not: true, Bits: nft.AllBits}}
	if seen.EachForwardedUDP != nil {
		rule = append(rule, fullTCP)
	}
	t := nft.TableSpec{Family: "inet", Name: FlowsName, Owned: true}
	t.Sets = []nft.Set{
		nft.SetOf("links", []nft.Kind{nft.KindIfname}, devices, nft.Key(nil).Ifname),
		nft.SetOf("tunnels", []nft.Kind{nft.KindIfname}, tunnels, nft.Key(nil).Ifname),
	}
	t.Flowtables = []nft.Flowtable{{Name: "established", Devices: devices}}
	t.Chains = []nft.Chain{{Name: "forward", Type: "filter", Hook: "forward", Priority: 1000,
		Rules: []nft.Rule{append(rule, nft.Offload{Flowtable: "established"})}}}
	err := f.conn.Apply(nft.Ops{Replace: []nft.TableSpec{t}})
	f.made = f.made || err == nil
	return err
}

func (f *flows) remove() error {
	if !f.made {
		return nil
	}
	err := f.conn.Apply(nft.Ops{Delete: []nft.TableSpec{{Family: "inet", Name: FlowsName, Owned: true}}})
	f.made = err != nil
	return err
}
