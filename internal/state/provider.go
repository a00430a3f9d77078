package state

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec/word"
)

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
