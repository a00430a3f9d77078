package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// The gate drops what would pass beside WireGuard. Routes keep our own packets inside it too (see package overlay),
// but only rules can refuse those of others.
//
//	from phase trial on   tunnel addresses pass only on the WireGuard device, and translation leads nobody to them
//	                      only they and laptops send on that device: package shortcut takes workloads' packets earlier
//	in phase on           VXLAN of encrypted networks passes only there, and only between tunnel addresses
//	                      packets from or to their ranges neither come in nor leave by the underlay, except in
//	                      connections that others than workloads open to unassigned addresses
//
// Other VXLAN passes: that of other programs, and of networks that stay unencrypted. Table nodenet-hold has a copy of
// the gate, which survives `nft flush ruleset`. A cluster without encryption has no such chains.

// Encryption describes this host while the cluster's phase is not off.
type Encryption struct {
	Underlay string // the device towards other nodes
	// Tunnels are the VXLAN devices by network, for nft.Trace.
	Tunnels map[string]string
	// Shared are the parts of networks' ranges that this host has routes or addresses in, such as its LAN.
	Shared []netip.Prefix
	// Remote are the nodes at other sites. Their private addresses mean other machines here.
	Remote map[state.NodeID]bool
	NAT    bool // a router translates this host's address
}

// misleads reports whether an address of a node's host leads to another machine from here.
func (env *environment) misleads(node state.NodeID, a netip.Addr) bool {
	return env.gate.link != "" && node != env.l.Self && !spec.Within(a, env.l.ClusterPrefixes) &&
		(env.l.Encryption.Remote[node] && a.IsPrivate() || slices.Contains(env.l.NodeAddrs, a))
}

// gate has the constants of those rules. The zero value means that there are none.
type gate struct {
	link, underlay string
	tunnels        netip.Prefix // of the nodes' tunnel addresses
	vxlans         []vxlan      // of encrypted networks, in phase on
	ranges, shared []netip.Prefix
	routes         []nft.Route // to those ranges, for nft.Trace
	nat            bool
}

// fromBehindNAT returns the rule for the host's own translated connections to workloads of other nodes. They may have
// the host's private address as their source, which means another machine at the workload's site.
func (g *gate) fromBehindNAT(v nft.Version) []nft.Rule {
	if !g.nat || len(g.ranges) == 0 {
		return nil
	}
	return []nft.Rule{{nft.In(v.Name("gate_ranges"), v.Daddr()), nft.MatchLocal{F: v.Saddr()}, nft.Masquerade{}}}
}

// vxlan identifies the packets of a network's tunnels.
type vxlan struct {
	port uint16
	vni  uint32
}

func gateOf(v *state.View, l *Local) (g gate) {
	if v.Encryption.Phase == state.PhaseOff {
		return g
	}
	g = gate{link: l.DeviceLink, underlay: l.Encryption.Underlay, tunnels: v.Encryption.Range,
		shared: maximal(l.Encryption.Shared), nat: l.Encryption.NAT}
	for i := range v.Networks {
		n := &v.Networks[i]
		if n.Phase != state.PhaseOn {
			continue
		}
		g.vxlans, g.ranges = append(g.vxlans, vxlan{n.TunnelPort(), n.TunnelID}), append(g.ranges, n.Ranges()...)
		for _, p := range n.Ranges() {
			if device := l.Encryption.Tunnels[n.Name]; device != "" {
				g.routes = append(g.routes, nft.Route{Device: device, Prefix: p})
			}
		}
	}
	g.ranges = maximal(g.ranges)
	return g
}

// gateSets returns the gate's sets. The others that it uses are among heldSets too.
func (t *Table) gateSets() []nft.Set {
	var inside []string
	if t.gate.link != "" {
		inside = append([]string{"lo", t.gate.link}, t.Links...)
	}
	out := []nft.Set{nft.SetOf("gate_links", []nft.Kind{nft.KindIfname}, inside, nft.Key(nil).Ifname)}
	for _, v := range nft.Versions {
		out = append(out, nft.Intervals(v, "gate_ranges", t.gate.ranges), nft.Intervals(v, "gate_shared", t.gate.shared),
			nft.Intervals(v, "gate_own", t.Local))
	}
	return out
}

// deviceMSS is the largest TCP segment of a laptop or a phone, whose line no probe can measure. It fits into an MTU of
// 1280 with WireGuard (80 bytes) and the headers of IPv6 and TCP (60).
const deviceMSS = 1280 - 80 - 60

// gateChains returns the gate's chains, which are empty without encryption. more are further rules for packets that
// leave. Only conditional rules end a base chain, or it would look like a firewall.
func (t *Table) gateChains(more ...nft.Rule) []nft.Chain {
	g := &t.gate
	var pre, in, out, sources, vxlans, plainIn, plainOut, plainNew, opened, toDevice []nft.Rule
	replies, checkReplies := repliesFromHost()
	denied := func(matches ...nft.Stmt) nft.Rule { return append(matches, nft.Count{}, nft.Drop) }
	if g.link != "" {
		saddr, daddr := nft.V4.Saddr(), nft.V4.Daddr()
		from, to := nft.MatchAddr{F: saddr, Prefix: g.tunnels}, nft.MatchAddr{F: daddr, Prefix: g.tunnels}
		by := func(f nft.Field) nft.MatchDevice { return nft.MatchDevice{F: f, Pattern: g.link} }
		beside := func(f nft.Field, address nft.MatchAddr) nft.Rule {
			return denied(address, nft.MatchDevice{F: f, Not: true, Pattern: g.link}, nft.MatchDevice{F: f, Not: true, Pattern: "lo"})
		}
		pre = []nft.Rule{beside(nft.Iif, from), beside(nft.Iif, to), {by(nft.Iif), nft.Jump("gate_sources")}}
		sources = []nft.Rule{{from, nft.Return}}
		in = []nft.Rule{{from, to, by(nft.Iif), nft.Accept}}
		out = []nft.Rule{denied(to, nft.MatchDNAT{}, nft.MatchReply{Not: true}), {from, to, by(nft.Oif), nft.Accept},
			beside(nft.Oif, from), beside(nft.Oif, to)}
		if t.devices.link != "" {
			clamp := func(f nft.Field) nft.Rule {
				return nft.Rule{fullTCP, nft.MatchSyn{}, by(f), nft.ClampMSS{Size: deviceMSS}}
			}
			pre = append(pre, clamp(nft.Iif))
			sources = append(sources, nft.Rule{nft.MatchAddr{F: saddr, Prefix: t.devices.addrs}, nft.Return})
			toDevice = []nft.Rule{clamp(nft.Oif), replies}
		}
		sources = append(sources, denied())
	}
	var ports []uint16
	for _, x := range g.vxlans {
		udp, port := nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: x.port}
		vxlans = append(vxlans, denied(udp, port, nft.MatchVNI{First: x.vni, Last: x.vni}))
		if !slices.Contains(ports, x.port) {
			ports = append(ports, x.port)
			in = append(in, nft.Rule{udp, port, nft.Jump("gate_vxlan")})
			out = append(out, nft.Rule{udp, port, nft.MatchLocal{F: nft.V4.Saddr()}, nft.Jump("gate_vxlan")})
		}
	}
	if toDevice != nil { // the remaining rules are for other interfaces
		out = append(out, nft.Rule{nft.MatchDevice{F: nft.Oif, Pattern: g.link}, nft.GoTo("gate_device")})
	} else {
		checkReplies.Rules = nil
	}
	if len(g.ranges) > 0 {
		for _, v := range nft.Versions {
			ranges := v.Name("gate_ranges")
			pre = append(pre, nft.Rule{nft.In(ranges, v.Saddr()), nft.NotIn("gate_links", nft.Iif), nft.Jump("gate_plain_in")})
			out = append(out, nft.Rule{nft.In(ranges, v.Daddr()), nft.NotIn("gate_links", nft.Oif), nft.Jump("gate_plain_out")})
		}
		plainNew = g.plain(nft.Version.Saddr, nft.Iif)
		plainIn = append(besideCluster(nft.Version.Saddr, nft.Version.Daddr), plainNew...)
		plainOut = append([]nft.Rule{{nft.MatchReply{Not: true}, nft.Jump("gate_opened")}}, g.plain(nft.Version.Daddr, nft.Oif)...)
		// The block may have been assigned a moment ago, and ICMP errors quote decrypted packets.
		opened = []nft.Rule{{nft.MatchState{States: nft.Related}, nft.Return}, {nft.MatchDNAT{}, nft.Return}}
		opened = append(opened, besideCluster(nft.Version.Daddr, nft.Version.Saddr)...)
		// The route to an alias may come later than the rules and the ingress that use it.
		for _, aliases := range []netip.Prefix{state.AliasRange, state.AliasRange6} {
			to := nft.MatchAddr{F: nft.VersionOf(aliases.Addr()).Daddr(), Prefix: aliases}
			out = append(out, denied(to, nft.NotIn("gate_links", nft.Oif)))
		}
		out = append(out, more...)
	}
	return []nft.Chain{
		{Name: "gate_pre", Type: "filter", Hook: "prerouting", Priority: -310, Rules: pre}, // before connection tracking
		{Name: "gate_in", Type: "filter", Hook: "input", Priority: -10, Rules: in},
		{Name: "gate_out", Type: "filter", Hook: "postrouting", Priority: 110, Rules: out}, // as packets leave
		{Name: "gate_vxlan", Rules: vxlans}, {Name: "gate_plain_in", Rules: plainIn}, {Name: "gate_plain_out", Rules: plainOut},
		{Name: "gate_plain_new", Rules: plainNew}, {Name: "gate_opened", Rules: opened},
		{Name: "gate_sources", Rules: sources}, {Name: "gate_device", Rules: toDevice}, checkReplies,
	}
}

// besideCluster returns the rules that pass packets between an unassigned address and one outside the cluster.
func besideCluster(unassigned, other func(nft.Version) nft.Field) (rules []nft.Rule) {
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("gate_ranges"), unassigned(v)), nft.NotIn(v.Name("routed"), unassigned(v)),
			nft.NotIn(v.Name("blocks"), unassigned(v)), nft.NotIn(v.Name("cluster"), other(v)), nft.Accept})
	}
	return rules
}

// newFromOutside returns the rules that limit besideCluster to replies, which chain gate_pre is too early to recognize.
// Servers may trust any client in an encrypted range.
func (g *gate) newFromOutside() (rules []nft.Rule) {
	if len(g.ranges) == 0 {
		return nil
	}
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("gate_ranges"), v.Saddr()), nft.NotIn("gate_links", nft.Iif),
			nft.Jump("gate_plain_new")})
	}
	return rules
}

// plain returns the rules for packets with an address of an encrypted network on a device that is not ours. Other CNI
// plugins may have made that device for a workload of this node.
func (g *gate) plain(addr func(nft.Version) nft.Field, device nft.Field) (rules []nft.Rule) {
	for _, v := range nft.Versions {
		own := nft.Rule{nft.In(v.Name("gate_own"), addr(v))}
		if g.underlay != "" {
			own = append(own, nft.MatchDevice{F: device, Not: true, Pattern: g.underlay})
		}
		rules = append(rules, nft.Rule{nft.In(v.Name("gate_shared"), addr(v)), nft.Return}, append(own, nft.Return))
	}
	return append(rules, nft.Rule{nft.Count{}, nft.Drop})
}

// toGates returns rules for packets that would leave for another node's host with the address of a workload, which
// the gate of that node drops. New connections are masqueraded. Replies are dropped before they cross the underlay.
func (g *gate) toGates(do ...nft.Stmt) (rules []nft.Rule) {
	if len(g.ranges) == 0 {
		return nil
	}
	for _, v := range nft.Versions {
		rules = append(rules, append(nft.Rule{nft.In(v.Name("gate_ranges"), v.Saddr()), nft.NotIn("gate_links", nft.Oif),
			nft.In(v.Name("nodes"), v.Daddr()), nft.NotIn(v.Name("gate_shared"), v.Saddr())}, do...))
	}
	return rules
}
