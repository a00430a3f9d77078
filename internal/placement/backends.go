package placement

import (
	"net/netip"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Rank is a backend's place in a node's choice. The node uses those with the lowest rank. Each bit is a drawback, and
// outweighs all lower ones.
type Rank uint8

// The drawbacks.
const (
	// Distant backends are outside the node or zone that the policy prefers.
	Distant Rank = 1 << iota
	// Draining backends keep a service available that stops everywhere at once.
	Draining
	// Impaired backends are behind a broken or very lossy path.
	Impaired
	// Unused backends get no new connections, even if there is no other.
	Unused
)

// Choice is how one node chooses among backends, under a service's `inside` or `outside`.
type Choice struct {
	v      *state.View
	node   state.NodeID
	policy string
}

// ChoiceAt returns a node's choice. Path faults count only for the view's own node, which has observed them.
func ChoiceAt(v *state.View, node state.NodeID, policy string) Choice {
	return Choice{v: v, node: node, policy: policy}
}

// Rank returns a backend's rank.
func (c Choice) Rank(b *state.BackendOf) (r Rank) {
	switch {
	case b.Ready:
	case b.Draining:
		r = Draining
	default:
		return Unused
	}
	if b.PathFault != "" && c.node == c.v.Self {
		r |= Impaired
	}
	switch {
	case c.prefers(b):
		return r
	case c.policy == spec.PolicyLocal:
		return Unused
	}
	return r | Distant
}

func (c Choice) prefers(b *state.BackendOf) bool {
	switch c.policy {
	case spec.PolicyLocal, spec.PolicyPreferNode:
		return IsLocal(c.v, c.node, b)
	case spec.PolicyPreferZone:
		here, there := c.v.NodeByID(c.node), c.v.NodeByID(b.RunsOn())
		return here != nil && there != nil && here.Zone != "" && here.Zone == there.Zone || IsLocal(c.v, c.node, b)
	}
	return true
}

// Best returns the lowest rank among the backends that serve a port or an IP version; Unused: the node uses none.
func (c Choice) Best(s *state.ServiceView, serves func(*state.BackendOf) bool) Rank {
	best := Unused
	for i := range s.Backends {
		if b := &s.Backends[i]; serves(b) {
			best = min(best, c.Rank(b))
		}
	}
	return best
}

// Backends returns those that get new connections.
func (c Choice) Backends(s *state.ServiceView, serves func(*state.BackendOf) bool) []*state.BackendOf {
	best := c.Best(s, serves)
	if best == Unused {
		return nil
	}
	return c.ranked(s, serves, best)
}

// Tiers returns Backends, and then the groups that a proxy tries when all of the earlier ones have failed. A group
// with distant backends repeats the near ones. Draining backends are no fallback for ready ones.
func (c Choice) Tiers(s *state.ServiceView, serves func(*state.BackendOf) bool) (tiers [][]*state.BackendOf) {
	var present [Unused + 1]bool
	for i := range s.Backends {
		if b := &s.Backends[i]; serves(b) {
			present[c.Rank(b)] = true
		}
	}
	anyReady := false
	for r := range Unused {
		if present[r] && (r&Draining == 0 || !anyReady) {
			tiers = append(tiers, c.ranked(s, serves, r))
			anyReady = anyReady || r&Draining == 0
		}
	}
	return tiers
}

// ranked returns the backends of a rank, and those that differ only by being near.
func (c Choice) ranked(s *state.ServiceView, serves func(*state.BackendOf) bool, r Rank) (out []*state.BackendOf) {
	for i := range s.Backends {
		b := &s.Backends[i]
		if own := c.Rank(b); (own == r || own == r&^Distant) && serves(b) {
			out = append(out, b)
		}
	}
	return out
}

// WhyNot returns why a backend gets no new connections while those of the rank best do; empty: it gets some.
func (c Choice) WhyNot(b *state.BackendOf, best Rank) string {
	r := c.Rank(b)
	switch worse := r &^ best; {
	case r == Unused && (b.Ready || b.Draining):
		return "the service uses only local backends"
	case r == Unused:
		return b.Why
	case r <= best:
		return ""
	case worse&Impaired != 0:
		return b.PathFault
	case worse&Draining != 0:
		return b.Why
	}
	return "the service has `" + c.policy + "`, and a nearer backend"
}

// IsLocal reports whether a backend runs on a node. The view's own node also counts an explicit backend whose address
// it routes to a bridge of its own: on a network that each node has for itself, several may have that address.
func IsLocal(v *state.View, node state.NodeID, b *state.BackendOf) bool {
	if b.RunsOn() == node {
		return true
	}
	if b.Node != "" || node != v.Self {
		return false
	}
	for i := range v.Networks {
		if n := &v.Networks[i]; (b.Host == "" || n.Local()) && behindBridge(n, b.Addr) {
			return true
		}
	}
	return false
}

func behindBridge(n *state.NetworkView, a netip.Addr) bool {
	for _, block := range n.Own {
		if block.Contains(a) || n.TwinPrefix(block).Contains(a) {
			return true
		}
	}
	for _, former := range n.Former {
		if former.Prefix.Contains(a) {
			return true
		}
	}
	return false
}

// ReadyOn counts a service's ready backends on a node, as `health_port` reports them.
func ReadyOn(v *state.View, node state.NodeID, s *state.ServiceView) (count int) {
	for i := range s.Backends {
		if b := &s.Backends[i]; b.Ready && IsLocal(v, node, b) {
			count++
		}
	}
	return count
}

// OfVersion selects the backends that the kernel can translate an address to.
func OfVersion(a netip.Addr) func(*state.BackendOf) bool {
	return func(b *state.BackendOf) bool { return b.Addr.Is4() == a.Is4() }
}
