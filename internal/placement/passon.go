package placement

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// PassesOn reports whether all members have FeaturePassOn.
func PassesOn(v *state.View) bool { return allHave(v, state.FeaturePassOn) }

// Carriers returns for each prefix the nodes that may have connections to it, dead ones too, in the order of their IDs.
func Carriers(v *state.View) map[netip.Prefix][]*state.NodeView {
	out := map[netip.Prefix][]*state.NodeView{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		for _, p := range n.Carries {
			at, found := slices.BinarySearchFunc(out[p], n.ID, func(o *state.NodeView, id state.NodeID) int { return cmp.Compare(o.ID, id) })
			if !found && n.Refused == "" {
				out[p] = slices.Insert(out[p], at, n)
			}
		}
	}
	return out
}
