package lb

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// candidate is a backend of one port that may get connections.
type candidate struct {
	weighted
	backend *state.BackendOf
}

// capacity yields the backends that would serve without faults.
func (m *members) capacity(yield func(*state.BackendOf) bool) {
	for _, c := range m.candidates {
		if !yield(c.backend) {
			return
		}
	}
	for _, b := range m.suspects {
		if !yield(b) {
			return
		}
	}
}

// choose returns the backends that a policy gives connections to; none: the policy lets none have them.
func (env *environment) choose(policy string, m *members) (out []weighted) {
	choice := placement.OwnChoice(env, env.l.Self, policy).Among(m.capacity)
	best := placement.Unused
	for _, c := range m.candidates {
		rank := choice.Rank(c.backend)
		if rank < best {
			best = rank
			out = out[:0]
		}
		if rank == best && rank != placement.Unused {
			out = append(out, c.weighted)
		}
	}
	return out
}

// Zone implements placement.Surroundings.
func (env *environment) Zone(id state.NodeID) string { return env.zones[id] }

// Bridged implements placement.Surroundings.
func (env *environment) Bridged(b *state.BackendOf) bool { return env.isLocal(b.Addr) }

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

// subsetOf returns MaxSlots of more backends, in their order. Each node has another subset, so all backends get
// connections. A backend that comes or goes changes at most one other.
func subsetOf(all []weighted, self state.NodeID) []weighted {
	preference := make(map[netip.AddrPort]uint64, len(all))
	for _, b := range all {
		preference[b.to] = state.Preference(b.to.String(), self)
	}
	lowest := slices.Sorted(maps.Values(preference))[len(all)-MaxSlots]
	return slices.DeleteFunc(all, func(b weighted) bool { return preference[b.to] < lowest })[:MaxSlots]
}
