package state

import (
	"cmp"
	"net/netip"
	"slices"
)

// FeaturePassOn makes nodes pass on the segments of unknown connections. An older node would reset them.
const FeaturePassOn = "pass-on"

// MaxCarried bounds Node.Carries.
const MaxCarried = 1024

// PassesOn reports whether all members have FeaturePassOn.
func (v *View) PassesOn() bool {
	for i := range v.Nodes {
		if !slices.Contains(v.Nodes[i].Features, FeaturePassOn) {
			return false
		}
	}
	return true
}

// Carriers returns for each prefix the nodes that may have connections to it, dead ones too, in the order of their IDs.
func (v *View) Carriers() map[netip.Prefix][]*NodeView {
	out := map[netip.Prefix][]*NodeView{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		for _, p := range n.Carries {
			at, found := slices.BinarySearchFunc(out[p], n.ID, func(o *NodeView, id NodeID) int { return cmp.Compare(o.ID, id) })
			if !found && n.Refused == "" {
				out[p] = slices.Insert(out[p], at, n)
			}
		}
	}
	return out
}
