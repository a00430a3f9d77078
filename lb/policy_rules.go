package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// networkSets are the networks, and the pairs of them that reach one another.
func (t *Table) networkSets() []Set {
	var out []Set
	for _, v := range versions {
		reach := Set{Name: v.name("reach"), Key: []Kind{addrKind(v), addrKind(v)}, Interval: true}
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
		reach.Elems = sorted(reach.Elems)
		out = append(out, intervals(v, "networks", maximal(prefixes)), reach)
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
			ver := versionOf(p.Addr())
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
func policyChains(free []Rule) []Chain {
	denied := []Rule{{Count{}, drop}}
	permit := append(free, fencedTargets()...)
	var ways []Chain
	for _, v := range versions {
		saddr, daddr := v.saddr(), v.daddr()
		permit = append(permit,
			Rule{in(v.name("hairpin"), saddr, daddr), accept},
			Rule{in(v.name("networks"), saddr), in(v.name("networks"), daddr), notIn(v.name("reach"), saddr, daddr),
				notIn(v.name("nodes"), saddr), goTo("isolated")},
			Rule{SetPriority{[]Field{saddr}, v.name("polout")}, jump(v.name("egress"))},
			Rule{SetPriority{[]Field{daddr}, v.name("polin")}, jump(v.name("ingress"))},
		)
		way := func(name, ports, peers, nets string, other Field) Chain {
			pick := []Field{priority, other}
			return Chain{Name: v.name(name), Rules: append([]Rule{
				{SetPriority{pick, v.name(peers)}, goTo(ports)},
				{SetPriority{pick, v.name(nets)}, goTo(ports)},
			}, denied...)}
		}
		ways = append(ways, way("egress", "egress-ports", "outpeers", "outnets", daddr),
			way("ingress", "ingress-ports", "inpeers", "innets", saddr))
	}
	onPorts := func(name string) Chain {
		return Chain{Name: name, Rules: append([]Rule{
			{MatchPriority{^class(0), allPorts}, PutPriority{}, goBack},
			{inL4, in("polports", priority, proto, dport), PutPriority{}, goBack},
		}, denied...)}
	}
	return slices.Concat(
		[]Chain{{Name: "permit", Rules: permit}, {Name: "isolated", Rules: denied}},
		ways, []Chain{onPorts("egress-ports"), onPorts("ingress-ports")},
	)
}

// policeRules lift what endpoints with a policy send and get into the IP stack,
// also where the other end sits on the same bridge: both directions of a flow
// pass the chains above and connection tracking, whether or not the host has
// bridge-nf-call-iptables on and the kernel tracks connections on bridges.
// Neighbour discovery stays on the link, as it must (RFC 4861 §7.1).
func policeRules(v Version) (out []Rule) {
	if v == V6 {
		out = []Rule{{neighbours, accept}}
	}
	for _, f := range []Field{v.saddr(), v.daddr()} {
		out = append(out, Rule{MatchReceiver{}, Lift{[]Field{f}, v.name("policed")}})
	}
	return out
}

// PolicyChains are the chains that isolate networks and enforce policies, and
// the one by which the bridge hands packets to them.
var PolicyChains = []string{"lift", "lift6", "forward", "permit", "isolated", "egress", "egress6", "egress-ports",
	"ingress", "ingress6", "ingress-ports"}
