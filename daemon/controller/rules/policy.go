package rules

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/filter"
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
	view := c.Store.Snapshot().View()
	clients := c.Clients(view)
	if chain, reason := hostRefusal(view, clients, rs, p); reason != "" {
		return api.PolicyKernel{Chain: chain, Untrusted: true, Reason: reason}, nil
	}
	k.Untrusted, k.Reason = refusal(view, clients, src, dst.Addr())
	// Policies also judge untrusted clients, which come by a published port.
	inet := rs.Table("inet")
	inet.Chains = slices.DeleteFunc(inet.Chains, func(c nft.Chain) bool { return c.Name == filter.Chain })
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

// IsContainer reports whether a client is on one of Docker's own networks on this host.
func (c *Rules) IsContainer(client netip.Addr) bool {
	_, found := c.Clients(c.Store.Snapshot().View()).DockerSubnet(client)
	return found
}

// Admits reports whether this node routes a client to a workload's own address.
func (c *Rules) Admits(client, workload netip.Addr) bool {
	v := c.Store.Snapshot().View()
	i := slices.IndexFunc(v.Networks, func(n state.NetworkView) bool { return n.Has(workload) })
	return i >= 0 && c.Clients(v).Routed(client, access.Destination{Network: &v.Networks[i].Network}).Allowed
}

// hostRefusal returns the chain that drops an outside client's packet to an address of no network, and why.
func hostRefusal(v *state.View, clients *access.Clients, rs nft.Ruleset, p nft.Packet) (chain, reason string) {
	inNetwork := slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool { return n.Has(p.Dst) })
	if inNetwork || v.WorkloadAt(p.Src) != nil || clients.Kind(p.Src) >= access.Device {
		return "", ""
	}
	verdict := nft.Trace(rs, p)
	if verdict.Action == "accept" || len(verdict.Path) == 0 {
		return "", ""
	}
	var target access.Target
	switch chain = verdict.Path[len(verdict.Path)-1]; {
	case chain == filter.UntrustedChain:
		target = access.LANAddresses
	case chain == "internals":
		target = access.Internal
	case chain != "isolated":
		return "", ""
	default:
		target = access.Transit
	}
	if judged := clients.Judge(p.Src, target); !judged.Allowed {
		return chain, judged.Reason
	}
	return chain, "the host does not join these networks"
}

// refusal reports whether the boundary drops a client's packets to a workload's own address, and why.
func refusal(v *state.View, clients *access.Clients, src, dst netip.Addr) (refused bool, reason string) {
	i := slices.IndexFunc(v.Networks, func(n state.NetworkView) bool { return n.Has(dst) })
	if i < 0 || v.Networks[i].OnLAN() || v.Networks[i].Internal { // isolation is part of the policy's result
		return false, ""
	}
	if e := v.WorkloadAt(src); e != nil && !e.Lease || clients.Kind(src) == access.Confined {
		return false, ""
	}
	verdict := clients.Routed(src, access.Destination{Network: &v.Networks[i].Network})
	if verdict.Allowed {
		return false, ""
	}
	return true, verdict.Reason
}
