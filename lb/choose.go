package lb

import (
	"nodenet/internal/state"
	"nodenet/spec"
)

// nearness is where a backend is, seen from this node.
type nearness uint8

const (
	elsewhere nearness = iota
	sameZone
	sameNode
)

// candidate is a backend of one port that may get connections.
type candidate struct {
	weighted
	near     nearness
	draining bool // only when there is no other
}

// choose returns the backends that a policy gives connections to; none: the
// policy lets none have them. Draining ones are the last resort: a service that
// stops everywhere at once still answers while its processes last.
func choose(policy string, list []candidate) []weighted {
	floor := elsewhere
	switch policy {
	case spec.PolicyLocal, spec.PolicyPreferNode:
		floor = sameNode
	case spec.PolicyPreferZone:
		floor = sameZone
	}
	for _, draining := range []bool{false, true} {
		for _, floor := range []nearness{floor, elsewhere} {
			var out []weighted
			for _, c := range list {
				if c.draining == draining && c.near >= floor {
					out = append(out, c.weighted)
				}
			}
			if len(out) > 0 {
				return out
			}
			if policy == spec.PolicyLocal {
				break
			}
		}
	}
	return nil
}

// near returns where a backend is. One without a node, given by its address, is
// on this node if its address is.
func (env *environment) near(b *state.BackendOf) nearness {
	switch {
	case b.Node == env.l.Self, b.Node == "" && env.isLocal(b.Addr):
		return sameNode
	case env.zone != "" && env.zones[b.Node] == env.zone:
		return sameZone
	}
	return elsewhere
}

// zonesOf returns the zones of nodes that are in one.
func zonesOf(v *state.View) map[state.NodeID]string {
	zones := make(map[state.NodeID]string)
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Zone != "" {
			zones[n.ID] = n.Zone
		}
	}
	return zones
}
