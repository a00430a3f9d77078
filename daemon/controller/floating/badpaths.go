package floating

import (
	"maps"
	"slices"

	"nodenet/internal/state"
)

const (
	// badRounds is for how long a path that has failed stays in the record, so that a flapping one stays there. Its own
	// quiet period is left out: those of two nodes differ, and the penalty has one too.
	badRounds = 5
	// penalizedRounds is the same while the node at its other end has a penalty for its paths. Elections then prefer
	// candidates without a bad path, so the address would go to whichever sees the repair first.
	penalizedRounds = 12
)

// badPaths returns them for the record. A new daemon keeps the stored ones until it has probed.
func (f *Faults) badPaths(c *comparison) (bad []state.NodeID) {
	maps.DeleteFunc(f.failed, func(_ state.NodeID, round int) bool { return f.round-round > penalizedRounds })
	if len(c.contests) == 0 {
		return nil
	}
	self := c.v.NodeByID(c.v.Self)
	for i := range c.v.Nodes {
		n := &c.v.Nodes[i]
		if n.Path.Failing {
			f.failed[n.ID] = f.round
		}
		last, failed := f.failed[n.ID]
		failed = failed && (f.round-last <= badRounds || missesBackends(n) && !missesBackends(self))
		if failed && n.State.Living() || f.round <= startRounds && slices.Contains(f.stored.BadPaths, n.ID) {
			bad = append(bad, n.ID)
		}
	}
	slices.Sort(bad)
	return bad[:min(len(bad), state.MaxBadPaths)]
}

// missesBackends reports whether a node has confirmed that it reaches fewer backends than another.
func missesBackends(n *state.NodeView) bool {
	return slices.ContainsFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool {
		aboutBackends := c.Kind == state.FaultNoBackend || c.Kind == state.FaultSomeBackends
		return aboutBackends && c.Penalty == state.PenaltyConfirmed
	})
}
