package hostfw

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
)

// A client outside asks a node port or an external address, and the backend is outside our networks too: a machine of
// the LAN, or a workload there. These packets pass none of our devices, so other firewalls need rules for the
// backends' addresses. They accept translated connections only.

// mostOutside bounds the prefixes that have rules, since every forwarded packet passes them.
const mostOutside = 32

// The states of xt_conntrack.h.
const xtEstablished, xtRelated, xtDNAT = 1 << 1, 1 << 2, 1 << 7

// matchStates is the match conntrack, as iptables-nft writes it.
func matchStates(states uint16) *expr.Match {
	info := new(xt.ConntrackMtinfo3)
	info.MatchFlags, info.StateMask = uint16(xt.ConntrackState), states
	return &expr.Match{Name: "conntrack", Rev: 3, Info: info}
}

// outsideRules returns the rules for such backends. Many backends get rules for their subnets.
func outsideRules(backends []netip.Addr) (out []passRule) {
	var prefixes []netip.Prefix
	for shorter := 0; shorter < 32 && (shorter == 0 || len(prefixes) > mostOutside); shorter += 2 {
		prefixes = prefixes[:0]
		for _, a := range backends {
			prefixes = append(prefixes, netip.PrefixFrom(a, a.BitLen()-shorter*a.BitLen()/32).Masked())
		}
		slices.SortFunc(prefixes, netip.Prefix.Compare)
		prefixes = slices.Compact(prefixes)
	}
	for _, p := range prefixes {
		out = append(out, passRule{translated: true, network: p}, passRule{translated: true, out: true, network: p})
	}
	return out
}

// asksTranslated reports whether an expression looks for connections with a translated destination.
func asksTranslated(e expr.Any) bool {
	switch e := e.(type) {
	case *expr.Ct:
		return e.Key == expr.CtKeySTATUS
	case *expr.Match:
		info, ok := e.Info.(*xt.ConntrackMtinfo3)
		return ok && info.StateMask&xtDNAT != 0
	}
	return false
}

// passesOutside reports whether a rule looks like one for a backend: it names its address, or accepts translated
// connections, or packets that leave by the device that they came from.
func passesOutside(r *nftables.Rule, backend netip.Addr) bool {
	if m := parseMatch(r.Exprs); m.network.IsValid() {
		return m.network.Contains(backend)
	}
	m := parsePass(r.Exprs)
	return m.translated || m.within != "" && patternOf(m.within) == ""
}
