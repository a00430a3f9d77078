package placement

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// faultKinds are the faults that elections know, the worst first. Versions mix, so a change here needs a Feature.
var faultKinds = [...]struct {
	kind   state.FaultKind
	fatal  bool // the node serves nobody, or none of a service's clients
	reason string
}{
	{kind: state.FaultGateway, fatal: true, reason: "the node cannot reach its gateway"},
	{kind: state.FaultConntrack, fatal: true, reason: "the node's conntrack table is full"},
	{kind: state.FaultFlapping, fatal: true, reason: "the node's link is flapping"},
	{kind: state.FaultNoBackend, fatal: true, reason: "the node has no good path to any backend of a service"},
	{kind: state.FaultLoss, reason: "the node's link loses packets"},
	{kind: state.FaultMostPaths, reason: "most of the node's paths to its peers are bad"},
	{kind: state.FaultSomeBackends, reason: "the node has good paths to fewer backends than another node"},
}

// Subject is an external address, as far as faults concern it.
type Subject struct {
	Addr   netip.Addr // of a range: the first one
	Role   state.Role
	Routed bool // by BGP or a cloud provider
}

// Concerns reports whether a check says something about the address.
func (s Subject) Concerns(c *state.FitnessCheck) bool {
	switch {
	case !c.Scope.IsValid() || c.Scope.Contains(s.Addr):
		return true
	case s.Role == state.RoleDNS: // its upstreams may have either IP version
		return c.Uplink
	}
	return c.Uplink && s.Routed && c.Scope.Addr().Is4() == s.Addr.Is4()
}

// fault returns a node's highest penalty of a kind, and whether such a check fails now.
func (s Subject) fault(n *state.NodeView, kind state.FaultKind) (penalty state.Penalty, fails bool) {
	for i := range n.Fitness.Checks {
		if c := &n.Fitness.Checks[i]; c.Kind == kind && s.Concerns(c) {
			penalty = max(penalty, c.Penalty)
			fails = fails || c.Result == state.CheckFails
		}
	}
	return penalty, fails
}

// watchedBy reports whether a node checks its link for the address. Only the first few candidates do.
func (s Subject) watchedBy(n *state.NodeView) bool {
	return slices.ContainsFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool {
		return c.Kind == state.FaultLoss && s.Concerns(&c)
	})
}

// standing has a bit for each kind of fault by which a node is worse than the best candidate. Worse kinds have higher
// bits.
type standing struct {
	fatal, degraded uint8 // faults that it has now
	recent          uint8 // those in their quiet period
}

// faultOrder orders the candidates for one address by their faults. The nil value makes all equal.
type faultOrder map[state.NodeID]standing

// orderByFaults compares each candidate with the best one, kind by kind. So a fault that all share counts for none.
func orderByFaults(v *state.View, s Subject, candidates []*state.NodeView) faultOrder {
	if !slices.ContainsFunc(candidates, hasPenalty) {
		return nil
	}
	order := faultOrder{}
	for i, k := range faultKinds {
		least := state.PenaltyConfirmed
		most := state.PenaltyNone
		for _, n := range candidates {
			if k.kind == state.FaultFlapping && !s.watchedBy(n) { // its link may flap too
				continue
			}
			penalty, _ := s.fault(n, k.kind)
			least = min(least, penalty)
			most = max(most, penalty)
		}
		bit := faultBit(i)
		for _, n := range candidates {
			st := order[n.ID]
			switch penalty, fails := s.fault(n, k.kind); {
			case penalty < least+2:
				// A bad path has two ends. The address must not stop at the one that confirms the fault later.
				if fails && most == state.PenaltyConfirmed && aboutBackends(k.kind) {
					st.recent |= bit
				}
			case penalty < state.PenaltyConfirmed:
				st.recent |= bit
			case k.fatal:
				st.fatal |= bit
			default:
				st.degraded |= bit
			}
			order[n.ID] = st
		}
	}
	return order
}

func faultBit(index int) uint8 { return 1 << (len(faultKinds) - index) }

func aboutBackends(kind state.FaultKind) bool {
	return kind == state.FaultNoBackend || kind == state.FaultSomeBackends
}

func hasPenalty(n *state.NodeView) bool {
	return slices.ContainsFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool { return c.Penalty > state.PenaltyNone })
}

// fatalLast orders the nodes that cannot serve after the others. Even a drained node is better than they are.
func (o faultOrder) fatalLast(a, b *state.NodeView) int {
	return cmp.Compare(o[a.ID].fatal, o[b.ID].fatal)
}

// degradedLast orders the nodes that serve badly after the others, and before them those in a quiet period.
func (o faultOrder) degradedLast(a, b *state.NodeView) int {
	x := o[a.ID]
	y := o[b.ID]
	return cmp.Or(cmp.Compare(x.degraded, y.degraded), cmp.Compare(x.recent, y.recent))
}

// reason names the fault by which a node is worse than another; empty: it is not.
func (o faultOrder) reason(n, other *state.NodeView) string {
	if cmp.Or(o.fatalLast(n, other), o.degradedLast(n, other)) <= 0 {
		return ""
	}
	own := o[n.ID]
	theirs := o[other.ID]
	if now := (own.fatal | own.degraded) &^ (theirs.fatal | theirs.degraded); now != 0 {
		return worstReason(now)
	}
	return "quiet period after a fault: " + worstReason(own.recent&^theirs.recent)
}

func worstReason(bits uint8) string {
	for i, k := range faultKinds {
		if bits&faultBit(i) != 0 {
			return k.reason
		}
	}
	return ""
}
