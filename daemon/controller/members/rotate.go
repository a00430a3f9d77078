package members

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/gossip/rotation"
	"nodenet/internal/control"
	"nodenet/internal/state"
)

// Secrets asks all nodes which secrets they hold.
func (m *Members) Secrets(ctx context.Context) (*api.Rotation, error) {
	r := apiRotation(m.Gossip().Keeper().Status(ctx))
	return &r, nil
}

// Rotate streams a rotation of the cluster's secret, one JSON object a line.
// It pauses when the request ends, and the next request continues it.
func (m *Members) Rotate(w http.ResponseWriter, r *http.Request) {
	var q api.RotateRequest
	if err := control.Decode(w, r, &q); err != nil {
		control.Fail(w, err)
		return
	}
	timeout := time.Duration(q.Timeout)
	if timeout < 0 || timeout > maxWait {
		control.Fail(w, api.Invalid("rotate: timeout %s: want up to %s, or 0 for none", timeout, maxWait))
		return
	}
	ctx := r.Context()
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if err := m.WaitDeclared(ctx); err != nil {
		control.Fail(w, err)
		return
	}
	evict, err := m.evicted(q.Evict)
	if err != nil {
		control.Fail(w, err)
		return
	}
	tell := control.Stream[api.Rotation](w)
	m.Log.Warn("cluster secret is rotated", "force", q.Force, "abort", q.Abort, "evict", q.Evict)
	last, err := m.Gossip().Keeper().Rotate(ctx, rotation.RotateOptions{
		Force: q.Force, Abort: q.Abort, Evict: evict, Progress: func(p rotation.Rotation) { tell(apiRotation(p)) },
	})
	end := apiRotation(last)
	switch {
	case err == nil:
		end.Done = true
		m.Log.Warn("cluster secret rotated", "step", end.Step)
	case errors.Is(err, context.DeadlineExceeded):
		end.Error = "not finished in time"
		if len(end.Waiting) > 0 {
			end.Error += ": " + strings.Join(end.Waiting, "; ")
		}
		end.Error += "; nothing is lost, `nodectl secret rotate` on this node continues"
	default:
		end.Error = err.Error()
	}
	tell(end)
}

// evicted finds the nodes that do not get the new secret, by name or ID. A name
// that several nodes have is refused: an intruder may use that of another node.
func (m *Members) evicted(names []string) (out []state.NodeID, err error) {
	sn := m.Store.Snapshot()
	for _, text := range names {
		var found []state.NodeID
		for r, nd := range state.Claims[state.Node](sn) {
			if nd.Name == text || string(r.ID.Owner) == text {
				found = append(found, r.ID.Owner)
			}
		}
		switch {
		case len(found) == 0:
			return nil, api.Errorf(api.CodeNotFound, "leave out %q: no such node: `nodectl peers -o json` lists "+
				"names and IDs", text)
		case len(found) > 1:
			return nil, api.Invalid("leave out %q: nodes %v have this name: give the ID", text, found)
		case found[0] == m.Self:
			return nil, api.Invalid("leave out %q: that is this node: run the command on another one", text)
		}
		out = append(out, found[0])
	}
	return out, nil
}

func apiRotation(r rotation.Rotation) api.Rotation {
	out := api.Rotation{Step: r.Step, From: r.From, To: r.To, Nodes: []api.NodeSecrets{}, Waiting: r.Waiting,
		Skipped: r.Skipped, Left: r.Left, Dropped: r.Dropped}
	for _, n := range r.Nodes {
		out.Nodes = append(out.Nodes, api.NodeSecrets{
			Name: n.Name, ID: string(n.ID), State: n.State.String(), Answered: n.Answered,
			Primary: n.Primary, Next: n.Next, Previous: n.Previous, Note: n.Note, Error: n.Err,
		})
	}
	return out
}
