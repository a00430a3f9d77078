package hostfw

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"nodenet/lb/nft"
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

// matchReplies is the match conntrack with --ctdir REPLY.
func matchReplies() *expr.Match {
	info := new(xt.ConntrackMtinfo3)
	info.MatchFlags = uint16(xt.ConntrackDirection)
	info.InvertFlags = info.MatchFlags // it would mean ORIGINAL otherwise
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

// admitsOutside reports whether a chain has a rule for a backend: for its address, for translated connections, or for
// packets that leave by the device that they came from.
func (c *chain) admitsOutside(backend netip.Addr) bool {
	v := nft.VersionOf(backend)
	p := newSample(v, nft.TCP, sources[v], dests[v], ctStatus).with(ipProtocol).
		with(ctStatus, binary.NativeEndian.AppendUint32(nil, statusDNAT)...)
	return c.admits(p.from(backend).to(backend), p.with(ctStatus).to(backend)) ||
		slices.ContainsFunc(c.reached(), func(r *rule) bool {
			m := r.asPass()
			return r.verdict == expr.VerdictAccept && !m.network.IsValid() && m.within != "" && patternOf(m.within) == ""
		})
}
