package placement

import (
	"cmp"

	"nodenet/internal/state"
)

// Chosen returns the node that does a task for all of them; empty: no node may.
// It is the one whose ID and the task together hash highest among the nodes
// that may do it: all nodes with the same view choose the same one, several
// tasks are spread over the nodes, and a node that comes or goes moves only its
// own. may selects the nodes that count; nil: those that are Available. A
// drained node is chosen only if all that count are drained, and then the one
// that was drained last.
//
// Nodes with different views may both do a task for a moment. It must be one
// that may be done twice.
func Chosen(v *state.View, task string, may func(*state.NodeView) bool) state.NodeID {
	if may == nil {
		may = (*state.NodeView).Available
	}
	var best *state.NodeView
	var highest uint64
	for i := range v.Nodes {
		o := &v.Nodes[i]
		if !may(o) {
			continue
		}
		h := state.Preference(task, o.ID)
		if best == nil || cmp.Or(state.DrainedLast(o, best), cmp.Compare(highest, h), cmp.Compare(o.ID, best.ID)) < 0 {
			best = o
			highest = h
		}
	}
	if best == nil {
		return ""
	}
	return best.ID
}
