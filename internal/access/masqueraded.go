package access

import (
	"net/netip"
	"slices"
)

// Docker gives a container's packets the address of its host, so another node cannot tell the two apart. The host
// therefore sets a hop limit in them that no system sends with: those use 64, 128 or 255. Unlike a DSCP, it survives
// routers, and unlike a source port, nothing else has it by chance. It only ever takes access away.

// MasqueradedHops is that hop limit.
const MasqueradedHops = 200

// IsMasqueraded reports whether a packet that arrives with a hop limit is from one of a node's Masqueraded clients.
func IsMasqueraded(hops int) bool { return hops > 128 && hops <= MasqueradedHops }

// JudgeMasqueraded decides on such a client. Its own node has found that no setting admits it.
func JudgeMasqueraded(t Target) Verdict { return Decide(Container, t, Settings{}) }

// Masqueraded returns the addresses on Docker's own networks that must not pass for this node.
func (c *Clients) Masqueraded() []netip.Prefix {
	var subnets []netip.Prefix
	for _, s := range c.Subnets {
		if slices.Contains(c.Docker, s.Interface) {
			subnets = append(subnets, s.Prefix)
		}
	}
	if subnets == nil {
		return nil
	}
	return Set(subnets, c.allowed[PrivateRoutes].Prefixes()...).Prefixes()
}
