package state

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec/word"
)

// FeatureProvider lets nodes take the addresses of a cloud provider. An older node would answer ARP for them, and
// could not confirm an owner.
const FeatureProvider = "cloud-provider"

// ClaimKind is what a provider's prefix is for.
type ClaimKind string

// The kinds. Node records hold these words, and provider programs get them.
const (
	ClaimAddress  ClaimKind = "address"
	ClaimNAT      ClaimKind = "nat_address"
	ClaimNetwork  ClaimKind = "network"
	ClaimServices ClaimKind = "service_range"
)

// ProviderClaim makes a node a candidate for a prefix that a cloud provider routes to one node.
type ProviderClaim struct {
	Prefix  netip.Prefix `cbor:"1,keyasint"`
	Kind    ClaimKind    `cbor:"2,keyasint"`
	Network string       `cbor:"3,keyasint,omitempty"` // of ClaimNetwork
	// Term is raised above that of all other nodes by the node that the provider names as the holder.
	Term uint64 `cbor:"4,keyasint,omitempty"`
	// Failed is set while the node's program does not work. The node is the last choice then.
	Failed bool `cbor:"5,keyasint,omitempty"`
}

// maxClaims bounds the claims of one node. A Nodefile allows fewer.
const maxClaims = 256

func validateClaims(claims []ProviderClaim) error {
	if len(claims) > maxClaims {
		return fmt.Errorf("more than %d prefixes of a cloud provider", maxClaims)
	}
	for _, c := range claims {
		if p := c.Prefix; !p.IsValid() || p != p.Masked() || !word.IsPlain(p.Addr()) {
			return fmt.Errorf("prefix %s of a cloud provider: cannot be routed", p)
		}
	}
	return nil
}

// External reports whether the prefix has addresses of services or the ingress.
func (c ProviderClaim) External() bool { return c.Kind == ClaimAddress || c.Kind == ClaimNAT }

// Target returns the prefix as users and programs write it: a single address has no length.
func (c ProviderClaim) Target() string {
	if c.Prefix.IsSingleIP() {
		return c.Prefix.Addr().String()
	}
	return c.Prefix.String()
}

// Claim returns the node's claim to a prefix, or the zero value.
func (n *Node) Claim(p netip.Prefix) ProviderClaim {
	if i := slices.IndexFunc(n.Provider, func(c ProviderClaim) bool { return c.Prefix == p }); i >= 0 {
		return n.Provider[i]
	}
	return ProviderClaim{}
}

// ProviderRoute is a prefix of a cloud provider with its owner. The floating IPs within it move together.
type ProviderRoute struct {
	FloatingIP               // Addr is the first one of the prefix
	Claim      ProviderClaim // with the highest term
	Holder     NodeID        // the only node with that term; empty: none
	Ingress    []netip.Addr  // within the prefix
	Users      []*ServiceView
}

// ProviderRoutes returns the prefixes that any node claims, sorted. It reads all services if there are any.
func (v *View) ProviderRoutes() []ProviderRoute {
	routes := v.claimedRoutes()
	if len(routes) == 0 {
		return nil
	}
	for s := range v.Services() {
		for _, a := range s.Addresses {
			if r := routeOf(routes, a); r != nil && !slices.Contains(r.Users, s) {
				r.Users = append(r.Users, s)
			}
		}
	}
	for _, a := range v.FloatingAddrs(RoleIngress) {
		if r := routeOf(routes, a); r != nil {
			r.Role, r.Ingress = RoleIngress, append(r.Ingress, a)
		}
	}
	var older []string
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !slices.Contains(n.Features, FeatureProvider) {
			older = append(older, n.Name)
		}
	}
	for i := range routes {
		r := &routes[i]
		switch ranked := v.Ranked(r.Claim.Target(), r.admits); {
		case len(older) > 0:
			r.Why = "`cloud_provider` needs a newer nodenet on " + word.List(older, maxNamed)
		case slices.ContainsFunc(v.Nodes, func(n NodeView) bool { return r.Claim.Prefix.Contains(n.Advertise) }):
			r.Why = "it contains the address of a node, which a move would cut off: remove it from `cloud_provider`"
		case len(ranked) == 0:
			r.Why = "no node that names it in `cloud_provider` has each `ingress_address` within it, and an address " +
				"of that IP version"
		default:
			v.elect(&r.FloatingIP, r.Users, ranked, func(n *NodeView) ProviderClaim { return n.Claim(r.Claim.Prefix) })
		}
	}
	return routes
}

// claimedRoutes merges the claims of all nodes.
func (v *View) claimedRoutes() (routes []ProviderRoute) {
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Refused != "" {
			continue
		}
		for _, c := range n.Provider {
			at, found := slices.BinarySearchFunc(routes, c.Prefix, func(r ProviderRoute, p netip.Prefix) int {
				return r.Claim.Prefix.Compare(p)
			})
			if !found {
				routes = slices.Insert(routes, at, ProviderRoute{
					FloatingIP: FloatingIP{Addr: c.Prefix.Addr(), Role: RoleService, Provider: true}})
			}
			if r := &routes[at]; c.Term > r.Claim.Term {
				r.Claim, r.Holder = c, n.ID
			} else if c.Term == r.Claim.Term {
				r.Claim, r.Holder = c, ""
			}
		}
	}
	return routes
}

// admits reports whether a node is a candidate.
func (r *ProviderRoute) admits(n *NodeView) bool {
	return n.Refused == "" && n.Claim(r.Claim.Prefix).Prefix.IsValid() &&
		!slices.ContainsFunc(r.Ingress, func(a netip.Addr) bool { return n.Web.Address(a) == nil || !n.Target(a).IsValid() })
}

// ProviderHolder returns the node that last took an address from a cloud provider, or nil. Only that node can send
// from the address. During a move it is not yet the owner.
func (v *View) ProviderHolder(a netip.Addr) *NodeView {
	for _, r := range slices.Backward(v.claimedRoutes()) { // the longest prefix first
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
func (v *View) providerPrefixes(n *NodeView) (out []Attraction) {
	if len(n.Provider) == 0 {
		return nil
	}
	kinds := map[ClaimKind]AttractionKind{ClaimNetwork: AttractsNetwork, ClaimServices: AttractsServices}
	for _, r := range v.ProviderRoutes() {
		c := n.Claim(r.Claim.Prefix)
		a := Attraction{Prefix: c.Prefix, Kind: kinds[c.Kind], Method: ByProvider, Network: c.Network}
		if r.Owner != "" {
			a.Nodes = []NodeID{r.Owner}
		}
		if a.Kind != "" {
			out = append(out, a)
		}
	}
	return out
}
