// Package placement decides which backends a node uses, which nodes attract an address, and which node does singleton
// work. Its functions are pure: a view goes in, and a choice with its reason comes out.
//
// A node chooses its backends alone, so it also uses what only it has observed (state.BackendOf.PathFault). All nodes
// must elect alike, so elections read only records and liveness.
package placement

import (
	"slices"

	"nodenet/internal/state"
)

// Current reports whether all members have state.FeaturePlacement. Until then, the earlier elections apply.
func Current(v *state.View) bool { return allHave(v, state.FeaturePlacement) }

// ComparesOutages reports whether all members have state.FeatureOutages.
func ComparesOutages(v *state.View) bool { return allHave(v, state.FeatureOutages) }

func allHave(v *state.View, feature string) bool {
	for i := range v.Nodes {
		if !slices.Contains(v.Nodes[i].Features, feature) {
			return false
		}
	}
	return true
}
