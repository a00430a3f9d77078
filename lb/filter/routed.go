package filter

import (
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// A node forwards packets, so any neighbour can use it as a router to workloads and VIPs. Every packet of such a client
// is checked, so its connections end when its trust does.

// Pair is some clients with some destinations.
type Pair struct{ From, To []netip.Prefix }

const (
	// Chain is the base chain that checks clients.
	Chain        = "boundary"
	refusedChain = "refuse_client"

	// RefusedSeconds is how long RefusedSet remembers a client.
	RefusedSeconds = 24 * 60 * 60
	mostRefused    = 256
)

// RefusedSet has the clients of Boundary.Reported whose packets were dropped.
func RefusedSet(v nft.Version) nft.Set {
	return nft.Set{Name: v.Name("refusedclients"), Key: []nft.Kind{nft.AddrKind(v)}, Learned: mostRefused}
}

func (b *Boundary) routedSets() []nft.Set {
	var pairs [len(nft.Versions)][]nft.Elem
	var taken []netip.Prefix // the kernel refuses elements that overlap
	for _, p := range joined(b.Ungranted) {
		clients := access.Set(p.From).Ranges()
		for _, to := range access.Set(p.To, taken...).Ranges() {
			v := nft.VersionOf(to.From())
			pairs[v] = append(pairs[v], between(clients, to)...)
		}
		taken = append(taken, p.To...)
	}
	sets := slices.Concat(addresses("bybackend", b.ByBackend), addresses("established", b.Established),
		addresses("reported", b.Reported))
	for _, v := range nft.Versions {
		sets = append(sets, RefusedSet(v), nft.Set{Name: v.Name("ungranted"),
			Key: []nft.Kind{nft.AddrKind(v), nft.AddrKind(v)}, Interval: true, Elems: nft.Sorted(pairs[v])})
	}
	return sets
}

// joined makes one pair of successive ones with the same clients, so that adjacent destinations share elements.
func joined(pairs []Pair) (out []Pair) {
	for _, p := range pairs {
		if last := len(out) - 1; last >= 0 && slices.Equal(out[last].From, p.From) {
			out[last].To = append(out[last].To, p.To...)
		} else {
			out = append(out, Pair{From: p.From, To: slices.Clone(p.To)})
		}
	}
	return out
}

func between(clients []netipx.IPRange, to netipx.IPRange) (elems []nft.Elem) {
	for _, from := range clients {
		if from.From().Is4() == to.From().Is4() {
			elems = append(elems, nft.Between(from, to))
		}
	}
	return elems
}

// Routed returns the rules of Chain, and the chains behind them.
func Routed() ([]nft.Rule, []nft.Chain) {
	rules := []nft.Rule{{nft.MatchReply{}, nft.Accept}, {nft.In("links", nft.Iif), nft.Accept}}
	rules = append(rules, toMasqueraded()...)
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("guarded"), v.Daddr()), nft.GoTo("routed")})
	}
	return rules, append(masqueradedChains(), routed("routed", nft.Version.Daddr, "ungranted"), ungranted(nft.RouteOif))
}

// LateRouted returns the same check for packets that are translated and routed already, so that table nodenet-hold
// needs no base chain for it. It passes all that Routed has passed, and is for packets from outside the set links.
func LateRouted() []nft.Chain {
	rules := []nft.Rule{{nft.MatchReply{}, nft.Return}}
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.MatchDNAT{}, nft.In(v.Name("guarded"), v.OrigDaddr()), nft.GoTo("routed_vip")})
	}
	rules = append(rules, nft.Rule{nft.MatchDNAT{}, nft.Return})
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("guarded"), v.Daddr()), nft.GoTo("routed")})
	}
	return []nft.Chain{{Name: Chain, Rules: rules}, routed("routed", nft.Version.Daddr, "ungranted"), ungranted(nft.Oif),
		routed("routed_vip", nft.Version.OrigDaddr, "ungranted_vip"),
		{Name: "ungranted_vip", Rules: append(members(), nft.Rule{nft.GoTo(refusedChain)})}}
}

// routed returns the chain for a packet to a guarded destination. One without a grant continues in chain next.
func routed(name string, destination func(nft.Version) nft.Field, next string) nft.Chain {
	var rules []nft.Rule
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.MatchState{States: nft.Established}, nft.In(v.Name("established"), v.Saddr()),
			nft.Return})
	}
	rules = append(rules, nft.Rule{nft.Jump("admit")})
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("ungranted"), v.Saddr(), destination(v)), nft.GoTo(next)})
	}
	return nft.Chain{Name: name, Rules: rules}
}

// members returns the rules for the clients that belong to the cluster, although their addresses are those of a LAN.
func members() []nft.Rule {
	rules := append(exempt(), nft.Rule{nft.In("lanworkloads", nft.V4.Saddr()), nft.Return})
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("nodes"), v.Saddr()), nft.Return})
	}
	return rules
}

// ungranted returns the chain that drops packets to assigned addresses. The rest of a range may be in use at the site,
// and the host's containers reach it as they would without nodenet. out is the interface towards the destination.
func ungranted(out nft.Field) nft.Chain {
	refuse := nft.GoTo(refusedChain)
	rules := append(members(), nft.Rule{nft.In("links", out), refuse})
	aliases := [...]netip.Prefix{nft.V4: state.AliasRange, nft.V6: state.AliasRange6}
	for _, v := range nft.Versions {
		to := func(set string) nft.Stmt { return nft.In(v.Name(set), v.Daddr()) }
		rules = append(rules,
			nft.Rule{to("local"), refuse},
			nft.Rule{to("blocks"), refuse},
			nft.Rule{to("vipblocks"), nft.NotIn(v.Name("shared"), v.Daddr()), refuse},
			nft.Rule{to("routed"), nft.NotIn(v.Name("shared"), v.Daddr()), refuse},
			nft.Rule{nft.MatchAddr{F: v.Daddr(), Prefix: aliases[v]}, refuse})
	}
	return nft.Chain{Name: "ungranted", Rules: rules}
}

// toBackends returns the rules and the chain for Boundary.ByBackend. They need the translated destination.
func toBackends() (rules []nft.Rule, _ nft.Chain) {
	for _, v := range nft.Versions {
		rules = append(rules, nft.Rule{nft.In(v.Name("bybackend"), v.Saddr()), nft.MatchDNAT{},
			nft.In(v.Name("guarded"), v.OrigDaddr()), nft.In(v.Name("ungranted"), v.Saddr(), v.Daddr()),
			nft.Jump("ungranted_backend")})
	}
	return rules, nft.Chain{Name: "ungranted_backend", Rules: append(members(), nft.Rule{nft.GoTo(refusedChain)})}
}
