package rules

import (
	"net/netip"

	"go4.org/netipx"

	"nodenet/internal/state"
)

// bgpAddrs returns the prefixes whose external addresses a speaker may announce. As in placement.ExternalAddrs, those of
// LANs and of nodes are left out.
func bgpAddrs(v *state.View, s *state.Speaker) []netip.Prefix {
	if s == nil || len(s.Addrs) == 0 {
		return nil
	}
	var b netipx.IPSetBuilder
	for _, p := range s.Addrs {
		b.AddPrefix(p)
	}
	for i := range v.Nodes {
		for _, lan := range v.Nodes[i].LANs {
			b.RemovePrefix(lan.Addr.Masked())
		}
		for _, a := range v.Nodes[i].Translated() {
			b.Remove(a)
		}
	}
	set, _ := b.IPSet() // invalid prefixes are left out
	return set.Prefixes()
}
