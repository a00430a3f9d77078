package placement

import (
	"iter"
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
	// Suspected backends are behind a path that has failed lately. See Among for when that counts.
	Suspected
	// Draining backends keep a service available that stops everywhere at once.
	Draining
	// Impaired backends are behind a path that is broken or very lossy now.
	Impaired
	// Unused backends get no new connections, even if there is no other.
	Unused
)

// Surroundings is what a choice needs to know besides the backends.
type Surroundings interface {
	// Zone returns a node's zone; empty: it has none.
	Zone(state.NodeID) string
	// Bridged reports whether the choosing node routes an explicit backend's address to a bridge of its own. On a
	// network that each node has for itself, several nodes may have that address.
	Bridged(*state.BackendOf) bool
}

// Choice is how one node chooses among backends, under a service's `inside` or `outside`.
type Choice struct {
	around   Surroundings
	node     state.NodeID
	policy   string
	observer bool // the path faults of the backends are the node's own
	suspects bool // suspicion counts
}

// OwnChoice returns this node's choice, for a caller that follows the changes of its surroundings itself.
func OwnChoice(around Surroundings, self state.NodeID, policy string) Choice {
	return Choice{around: around, node: self, policy: policy, observer: true}
}

// ChoiceAt returns a node's choice. Path faults count only for the view's own node, which has observed them.
func ChoiceAt(v *state.View, node state.NodeID, policy string) Choice {
	return Choice{around: viewed{v}, node: node, policy: policy, observer: node == v.Self}
}

// Among returns the choice among the backends of one port or IP version. Suspicion counts only if it takes at most half
// of their capacity, together with the paths that fail now. Beyond that the others would be overloaded, and it says
// little about any one backend. Without Among, it does not count.
func (c Choice) Among(backends iter.Seq[*state.BackendOf]) Choice {
	total := 0
	taken := 0
	for b := range backends {
		if !b.Ready && (b.Draining || !b.Suspected) {
			continue
		}
		total += b.Capacity()
		if b.PathFault != "" || b.Suspected {
			taken += b.Capacity()
		}
	}
	c.suspects = 2*taken <= total
	return c
}

// For is Among for the backends of a service that serve a port or an IP version.
func (c Choice) For(s *state.ServiceView, serves func(*state.BackendOf) bool) Choice {
	return c.Among(func(yield func(*state.BackendOf) bool) {
		for i := range s.Backends {
			if b := &s.Backends[i]; serves(b) && !yield(b) {
				return
			}
		}
	})
}

// Avoids returns why a backend is only a last resort; empty: its path makes no difference.
func (c Choice) Avoids(b *state.BackendOf) string {
	if !c.observer || b.Suspected && !c.suspects {
		return ""
	}
	return b.PathFault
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
	switch {
	case c.Avoids(b) == "":
	case b.Suspected:
		r |= Suspected
	default:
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
		return c.IsLocal(b)
	case spec.PolicyPreferZone:
		zone := c.around.Zone(c.node)
		return zone != "" && c.around.Zone(b.RunsOn()) == zone || c.IsLocal(b)
	}
	return true
}

// Best returns the lowest rank among the backends that serve a port or an IP version; Unused: the node uses none.
func (c Choice) Best(s *state.ServiceView, serves func(*state.BackendOf) bool) Rank {
	c = c.For(s, serves)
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
	c = c.For(s, serves)
	best := c.Best(s, serves)
	if best == Unused {
		return nil
	}
	return c.ranked(s, serves, best)
}

// Tiers returns Backends, and then the groups that a proxy tries when all of the earlier ones have failed. A group
// with distant backends repeats the near ones. Draining backends are no fallback for ready ones.
func (c Choice) Tiers(s *state.ServiceView, serves func(*state.BackendOf) bool) (tiers [][]*state.BackendOf) {
	c = c.For(s, serves)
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
	case worse&Suspected != 0:
		return b.PathFault
	}
	return "the service has `" + c.policy + "`, and a nearer backend"
}

// IsLocal reports whether a backend runs on the node.
func (c Choice) IsLocal(b *state.BackendOf) bool {
	return b.RunsOn() == c.node || b.Node == "" && c.observer && c.around.Bridged(b)
}

// viewed are the surroundings of a view's own node.
type viewed struct{ v *state.View }

func (s viewed) Zone(id state.NodeID) string {
	if n := s.v.NodeByID(id); n != nil {
		return n.Zone
	}
	return ""
}

func (s viewed) Bridged(b *state.BackendOf) bool {
	for i := range s.v.Networks {
		if n := &s.v.Networks[i]; (b.Host == "" || n.Local()) && behindBridge(n, b.Addr) {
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
	choice := ChoiceAt(v, node, spec.PolicyLocal)
	for i := range s.Backends {
		if b := &s.Backends[i]; b.Ready && choice.IsLocal(b) {
			count++
		}
	}
	return count
}

// OfVersion selects the backends that the kernel can translate an address to.
func OfVersion(a netip.Addr) func(*state.BackendOf) bool {
	return func(b *state.BackendOf) bool { return b.Addr.Is4() == a.Is4() }
}
