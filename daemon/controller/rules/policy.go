package rules

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/lb"
	"nodenet/lb/nft"
)

// TracePolicy follows a new connection through the rules and elements that this
// node's kernel has.
func (c *Rules) TracePolicy(src netip.Addr, dst netip.AddrPort, proto uint8) (k api.PolicyKernel, err error) {
	rs, err := c.LB.Inspect()
	if err != nil {
		return k, err
	}
	p := nft.Packet{In: rs.Arrival(src), Src: src, Dst: dst.Addr(), Proto: proto, Sport: 40000, Dport: dst.Port()}
	k.Untrusted = slices.Contains(nft.Trace(rs, p).Path, lb.UntrustedChain)
	// Policies also judge untrusted clients, which come by a published port.
	inet := rs.Table("inet")
	inet.Chains = slices.DeleteFunc(inet.Chains, func(c nft.Chain) bool { return c.Name == lb.BoundaryChain })
	v := nft.Trace(rs, p)
	k.Allowed = v.Action == "accept"
	if !k.Allowed && len(v.Path) > 0 {
		k.Chain = v.Path[len(v.Path)-1]
	}
	for _, l := range v.Lookups {
		if slices.Contains(lb.PolicyChains, l.Chain) {
			k.Lookups = append(k.Lookups, l.String())
		}
	}
	return k, nil
}
