package node

import (
	"context"
	"fmt"

	"nodenet/api"
	"nodenet/internal/state"
)

// maxProblems is how many problems a summary lists.
const maxProblems = 20

// summary is this node's line of `nodectl status --all`.
func (n *Node) summary(ctx context.Context) (*api.Summary, error) {
	st, err := n.status(ctx)
	if err != nil {
		return nil, err
	}
	s := &api.Summary{Started: st.Started, Nodes: len(st.Peers) + 1, Alive: 1, Problems: problems(st)}
	for _, p := range st.Peers {
		if p.State == state.Alive.String() {
			s.Alive++
		} else if len(s.Missed) < mostMissed {
			s.Missed = append(s.Missed, p.ID)
		}
	}
	for range n.Store.Snapshot().View().EndpointsOf(n.Self) {
		s.Workloads++
	}
	return s, nil
}

// mostMissed bounds api.Summary.Missed.
const mostMissed = 100

// problems lists what is wrong in a status.
func problems(st *api.Status) []string {
	out := []string{}
	if st.Stale {
		out = append(out, "no peer reached since the start")
	}
	if !st.Synced {
		out = append(out, "not synced")
	}
	for _, s := range st.Subsystems {
		switch {
		case s.Error != "":
			out = append(out, s.Name+": "+s.Error)
		case !s.OK:
			out = append(out, s.Name+": "+s.Detail)
		}
	}
	for _, c := range st.Conflicts {
		out = append(out, "conflict: "+c)
	}
	for _, r := range st.Invalid {
		out = append(out, fmt.Sprintf("invalid %s %s: %s", r.Kind, r.Key, r.Reason))
	}
	return out[:min(len(out), maxProblems)]
}
