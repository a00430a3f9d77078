package placement

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// ProviderRoute is a prefix of a cloud provider with its owner. The floating IPs within it move together.
type ProviderRoute struct {
	FloatingIP                     // Addr is the first one of the prefix
	Claim      state.ProviderClaim // with the highest term
	Holder     state.NodeID        // the only node with that term; empty: none
	Ingress    []netip.Addr        // within the prefix
	Users      []*state.ServiceView
}

// ProviderRoutes returns the prefixes that any node claims, sorted.
func ProviderRoutes(v *state.View) []ProviderRoute {
	if !v.SharesAddresses() {
		return nil
	}
	routes := claimedRoutes(v)
	if len(routes) == 0 {
		return nil
	}
	for s := range v.ExternalServices() {
		for _, a := range s.Addresses {
			if r := routeOf(routes, a); r != nil && !slices.Contains(r.Users, s) {
				r.Users = append(r.Users, s)
			}
		}
	}
	for _, a := range v.FloatingAddrs(state.RoleIngress) {
		if r := routeOf(routes, a); r != nil {
			r.Role = state.RoleIngress
			r.Ingress = append(r.Ingress, a)
		}
	}
	for i := range routes {
		r := &routes[i]
		switch ranked := v.Ranked(r.Claim.Target(), r.admits); {
		case slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return r.Claim.Prefix.Contains(n.Advertise) }):
			r.Why = "it contains the address of a node, which a move would cut off: remove it from `cloud_provider`"
		case len(ranked) == 0:
			r.Why = "no node that names it in `cloud_provider` has each `ingress_address` within it, and an address " +
				"of that IP version"
		default:
			elect(v, &r.FloatingIP, r.Users, ranked, func(n *state.NodeView) state.ProviderClaim { return n.Claim(r.Claim.Prefix) })
		}
	}
	return routes
}

// claimedRoutes merges the claims of all nodes.
func claimedRoutes(v *state.View) (routes []ProviderRoute) {
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Refused() {
			continue
		}
		for _, c := range n.Provider {
			at, found := slices.BinarySearchFunc(routes, c.Prefix, func(r ProviderRoute, p netip.Prefix) int {
				return r.Claim.Prefix.Compare(p)
			})
			if !found {
				routes = slices.Insert(routes, at, ProviderRoute{
					FloatingIP: FloatingIP{Addr: c.Prefix.Addr(), Role: state.RoleService, Provider: true}})
			}
			if r := &routes[at]; c.Term > r.Claim.Term {
				r.Claim = c
				r.Holder = n.ID
			} else if c.Term == r.Claim.Term {
				r.Claim = c
				r.Holder = ""
			}
		}
	}
	return routes
}

// admits reports whether a node is a candidate.
func (r *ProviderRoute) admits(n *state.NodeView) bool {
	return !n.Refused() && n.Claim(r.Claim.Prefix).Prefix.IsValid() &&
		!slices.ContainsFunc(r.Ingress, func(a netip.Addr) bool { return n.Web.Address(a) == nil || !n.Target(a).IsValid() })
}

// ProviderHolder returns the node that last took an address from a cloud provider, or nil. Only that node can send
// from the address. During a move it is not yet the owner.
func ProviderHolder(v *state.View, a netip.Addr) *state.NodeView {
	for _, r := range slices.Backward(claimedRoutes(v)) { // the longest prefix first
		if r.Claim.Prefix.Contains(a) {
			return v.NodeByID(r.Holder)
		}
	}
	return nil
}

// routeOf returns the longest prefix with an external address, or nil.
func routeOf(routes []ProviderRoute, a netip.Addr) (best *ProviderRoute) {
	for i := range routes {
		c := routes[i].Claim
		if c.External() && c.Prefix.Contains(a) && (best == nil || c.Prefix.Bits() > best.Claim.Prefix.Bits()) {
			best = &routes[i]
		}
	}
	return best
}

// providerPrefixes returns the ranges that a cloud provider may route to a node.
func providerPrefixes(v *state.View, n *state.NodeView) (out []Attraction) {
	if len(n.Provider) == 0 {
		return nil
	}
	kinds := map[state.ClaimKind]AttractionKind{state.ClaimNetwork: AttractsNetwork, state.ClaimServices: AttractsServices}
	for _, r := range ProviderRoutes(v) {
		c := n.Claim(r.Claim.Prefix)
		a := Attraction{Prefix: c.Prefix, Kind: kinds[c.Kind], Method: ByProvider, Network: c.Network}
		if r.Owner != "" {
			a.Nodes = []state.NodeID{r.Owner}
		}
		if a.Kind != "" {
			out = append(out, a)
		}
	}
	return out
}
