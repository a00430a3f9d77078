package placement

import (
	"cmp"

	"nodenet/internal/state"
)

// Side is the size of one part of a partition. A tie has its own value, because two sides may both be Half: what only
// one side may do needs Majority, and what some side must do is given up only in a Minority.
type Side int

// The sizes.
const (
	Minority Side = iota - 1
	Half
	Majority
)

// SideOf returns the side of some nodes among all.
func SideOf(some, all int) Side { return Side(cmp.Compare(2*some, all)) }

// OwnSide returns the side of the view's node and the live ones, among the members.
func OwnSide(v *state.View) Side {
	live := 0
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Self || n.State.Living() {
			live++
		}
	}
	return SideOf(live, len(v.Nodes))
}
