package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
)

// networkSets are the networks, and the pairs of them that reach one another.
func (t *Table) networkSets() []nft.Set {
	var out []nft.Set
	for _, v := range nft.Versions {
		reach := nft.Set{Name: v.Name("reach"), Key: []nft.Kind{nft.AddrKind(v), nft.AddrKind(v)}, Interval: true}
		var prefixes []netip.Prefix
		for i := range t.Networks {
			n, p := &t.Networks[i], t.Networks[i].Prefix[v]
			if !p.IsValid() {
				continue
			}
			prefixes = append(prefixes, p)
			reach.Elems = append(reach.Elems, between(p, p))
			for j := range t.Networks[i+1:] {
				if o := &t.Networks[i+1+j]; o.Prefix[v].IsValid() &&
					(n.Name == o.Name || slices.Contains(n.Peers, o.Name) || slices.Contains(o.Peers, n.Name)) {
					reach.Elems = append(reach.Elems, between(p, o.Prefix[v]), between(o.Prefix[v], p))
				}
			}
		}
		reach.Elems = nft.Sorted(reach.Elems)
		out = append(out, nft.Intervals(v, "networks", maximal(prefixes)), reach)
	}
	return out
}

// networksOf lists the networks of a view by name. A prefix that overlaps one
// before it, which only a mistake can bring, is left out. So is a network with
// `overlay none` that has no bridge here: its prefix may be a LAN of the host. Others are on a LAN.
func networksOf(v *state.View, l Local) []NetworkInfo {
	var out []NetworkInfo
	for i := range v.Networks {
		nw := &v.Networks[i]
		if nw.OnLAN() || nw.Local() && !slices.ContainsFunc(l.Bridges,
			func(b BridgeInfo) bool { return b.Network == nw.Name }) {
			continue
		}
		first := len(out)
		out = append(out, NetworkInfo{Name: nw.Name, Peers: nw.Peers})
		for _, p := range maximal(nw.Ranges()) {
			ver := nft.VersionOf(p.Addr())
			if slices.ContainsFunc(out, func(o NetworkInfo) bool { return o.Prefix[ver].Overlaps(p) }) {
				continue
			}
			if out[first].Prefix[ver].IsValid() {
				out = append(out, NetworkInfo{Name: nw.Name, Peers: nw.Peers})
				first = len(out) - 1
			}
			out[first].Prefix[ver] = p
		}
	}
	return out
}

// policyChains filter new connections that are forwarded, by their source before
// masquerade and their destination after translation: a connection to a service counts as one
// between client and backend. The class travels to the next lookup in the
// packet's priority, as in the rules of services. Packets that free matches pass.
func policyChains(free []nft.Rule) []nft.Chain {
	denied := []nft.Rule{{nft.Count{}, nft.Drop}}
	// br_netfilter brings neighbour discovery here.
	free = slices.Concat(free, []nft.Rule{{neighbours, nft.In("switched", nft.Iif, nft.Oif), nft.Return}})
	permit := slices.Concat(fencedTargets(), []nft.Rule{{nft.NotIn("links", nft.Iif), nft.Jump("from_outside")}}, free)
	ways := []nft.Chain{{Name: "from_outside", Rules: slices.Concat(free, []nft.Rule{{nft.GoTo(filter.TransitChain)}})}}
	// judge returns the rule that applies a direction's policy of the workload at self.
	judge := func(v nft.Version, chain, direction string, self, other nft.Field) nft.Rule {
		pick := []nft.Field{nft.Priority, other}
		ways = append(ways, nft.Chain{Name: v.Name(chain), Rules: append([]nft.Rule{
			{nft.SetPriority{Fields: pick, Map: v.Name(direction + "peers")}, nft.GoTo(chain + "-ports")},
			{nft.SetPriority{Fields: pick, Map: v.Name(direction + "nets")}, nft.GoTo(chain + "-ports")},
		}, denied...)})
		return nft.Rule{nft.SetPriority{Fields: []nft.Field{self}, Map: v.Name("pol" + direction)}, nft.Jump(v.Name(chain))}
	}
	var resumed []nft.Rule
	for _, v := range nft.Versions {
		saddr, daddr := v.Saddr(), v.Daddr()
		permit = append(permit,
			nft.Rule{nft.In(v.Name("hairpin"), saddr, daddr), nft.Return},
			nft.Rule{nft.While{Sets: []string{v.Name("reach")}, Over: 1}, // a single range reaches itself
				nft.In(v.Name("networks"), saddr), nft.In(v.Name("networks"), daddr),
				nft.NotIn(v.Name("reach"), saddr, daddr),
				nft.NotIn(v.Name("nodes"), saddr), nft.GoTo("isolated")},
			judge(v, "egress", "out", saddr, daddr), judge(v, "ingress", "in", daddr, saddr))
		resumed = append(resumed, judge(v, "egress-reply", "out", daddr, saddr), judge(v, "ingress-reply", "in", saddr, daddr))
	}
	// Connection tracking picks up an unknown TCP connection in the direction of the first segment that it sees. A
	// server could so resume a denied one. A segment to an ephemeral port must therefore be allowed as a reply too.
	const ephemeral = 32768
	permit = append(permit, nft.Rule{fullTCP, nft.MatchSyn{Not: true}, nft.MatchPortBelow{F: nft.Sport, Port: ephemeral},
		nft.MatchPortBelow{F: nft.Dport, Not: true, Port: ephemeral}, nft.Jump("resumed")})
	onPorts := func(name string, port nft.Field) nft.Chain {
		return nft.Chain{Name: name + "-ports", Rules: append([]nft.Rule{
			{nft.MatchPriority{Mask: nft.AllBits, Value: allPorts}, nft.PutPriority{}, nft.Return},
			{inL4, nft.In("polports", nft.Priority, nft.Proto, port), nft.PutPriority{}, nft.Return},
		}, denied...)}
	}
	return slices.Concat(
		[]nft.Chain{{Name: "permit", Rules: permit}, {Name: "resumed", Rules: resumed}, {Name: "isolated", Rules: denied},
			{Name: filter.UntrustedChain, Rules: denied}},
		ways, []nft.Chain{onPorts("egress", nft.Dport), onPorts("ingress", nft.Dport), onPorts("egress-reply", nft.Sport),
			onPorts("ingress-reply", nft.Sport)},
	)
}

// reopening makes a SYN meet the policies also if it has the ports of a tracked connection. Conntrack calls it
// established then, as after a client's crash or a server's reset.
func reopening() nft.Rule {
	return nft.Rule{whileAny(setSelectedIn, setSelectedOut), fullTCP, nft.MatchSyn{},
		nft.MatchState{States: nft.Established}, nft.MatchReply{Not: true}, nft.Jump("permit")}
}

// policeRules lift what endpoints with a policy send and get into the IP stack,
// also where the other end sits on the same bridge: both directions of a flow
// pass the chains above and connection tracking, whether or not the host has
// bridge-nf-call-iptables on and the kernel tracks connections on bridges.
// Neighbour discovery stays on the link, as it must (RFC 4861 §7.1). Other packets to link-local addresses cannot be
// routed, and would pass every policy.
func policeRules(v nft.Version) (out []nft.Rule) {
	if v == nft.V6 {
		out = []nft.Rule{{neighbours, nft.Return}}
		for _, mac := range []nft.Field{nft.EtherSaddr, nft.EtherDaddr} {
			out = append(out, nft.Rule{nft.MatchAddr{F: v.Daddr(), Prefix: linkLocal}, nft.MatchReceiver{},
				nft.In("policedmacs", mac), nft.Drop})
		}
	}
	for _, f := range []nft.Field{v.Saddr(), v.Daddr()} {
		out = append(out, nft.Rule{nft.MatchReceiver{}, nft.Lift{Fields: []nft.Field{f}, Map: v.Name("policed")}})
	}
	return out
}

// PolicyChains are the chains that isolate networks and enforce policies, and
// the one by which the bridge hands packets to them.
var PolicyChains = []string{"lift", "lift6", "forward", "permit", "isolated", "egress", "egress6", "egress-ports",
	"ingress", "ingress6", "ingress-ports"}
