package placement

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// Carriers returns for each prefix the nodes that may have connections to it, dead ones too, in the order of their IDs.
func Carriers(v *state.View) map[netip.Prefix][]*state.NodeView {
	out := map[netip.Prefix][]*state.NodeView{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		for _, p := range n.Carries {
			at, found := slices.BinarySearchFunc(out[p], n.ID, func(o *state.NodeView, id state.NodeID) int { return cmp.Compare(o.ID, id) })
			if !found && !n.Refused() {
				out[p] = slices.Insert(out[p], at, n)
			}
		}
	}
	return out
}

// Detour is how the open connections to an address survive the fault of a carrier that has lost it. The zero value
// means that each carrier replies to its clients directly.
type Detour struct {
	// Via attracts the address, and forwards the replies of the carriers in Relayed.
	Via     *state.NodeView
	Relayed []state.NodeID
	// Watched means that Via sees both directions of all these connections. It resets those that get no reply.
	Watched bool
	// Stranded are the carriers that cannot serve their connections, if nobody can watch these. They get no segments,
	// so the connections are reset.
	Stranded []state.NodeID
	// CutOff are the carriers with bad paths to most peers or to their backends. A silent client of theirs may wait for a
	// response that cannot arrive, so it is reset too.
	CutOff []state.NodeID
}

// DetourFor returns the detour of a prefix, given those of its carriers that are not dead.
func DetourFor(v *state.View, a *Attraction, carriers []*state.NodeView) (d Detour) {
	s := Subject{Addr: a.Prefix.Addr(), Role: state.RoleService, Routed: a.Method != ByARP}
	if a.Address != nil {
		s.Role = a.Address.Role
	}
	holders := a.Nodes
	if a.Method == ByProvider {
		holders = nil
		if n := ProviderHolder(v, s.Addr); n != nil {
			holders = []state.NodeID{n.ID}
		}
	}
	var former []*state.NodeView
	for _, n := range carriers {
		if !slices.Contains(holders, n.ID) {
			former = append(former, n)
		} else if d.Via == nil && !s.halfBroken(n, state.PenaltyConfirmed) {
			d.Via = n
		}
	}
	faulty := func(least state.Penalty) bool {
		return slices.ContainsFunc(former, func(n *state.NodeView) bool { return s.halfBroken(n, least) })
	}
	// The replies keep their detour for longer than the watch lasts, or its end could look like their loss.
	if d.Via == nil || !faulty(state.PenaltyFading) {
		return Detour{}
	}

	single := len(holders) == 1 // with ECMP, no carrier knows which node gets a client's segments
	for _, n := range former {
		noGateway := s.has(n, state.PenaltyConfirmed, state.FaultGateway)
		cutOff := s.has(n, state.PenaltyConfirmed, state.FaultNoBackend, state.FaultMostPaths)
		if cutOff {
			d.CutOff = append(d.CutOff, n.ID)
		}
		switch {
		case single:
			d.Relayed = append(d.Relayed, n.ID)
		case cutOff:
			d.Stranded = append(d.Stranded, n.ID)
		case noGateway:
			d.Relayed = append(d.Relayed, n.ID)
		}
	}
	noDaemon := func(n *state.NodeView) bool { return !n.Self && !n.State.Living() } // its rules are outdated
	d.Watched = single && faulty(state.PenaltyConfirmed) && !slices.ContainsFunc(former, noDaemon)
	return d
}

// halfBroken reports whether a node has any fault by which it may lose the address, with at least some penalty.
func (s Subject) halfBroken(n *state.NodeView, least state.Penalty) bool {
	return n.Unfit&s.Role != 0 || slices.ContainsFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool {
		return c.Penalty >= least && s.Concerns(&c)
	})
}

// has is halfBroken for some kinds of faults.
func (s Subject) has(n *state.NodeView, least state.Penalty, kinds ...state.FaultKind) bool {
	return slices.ContainsFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool {
		return c.Penalty >= least && slices.Contains(kinds, c.Kind) && s.Concerns(&c)
	})
}
