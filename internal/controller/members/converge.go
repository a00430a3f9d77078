package members

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/control"
	"nodenet/internal/state"
)

const (
	convergeAsk = 200 * time.Millisecond
	maxWait     = time.Hour
)

// converge waits until each live node has all records that this node has now, and until
// this node's kernel is at revision. It calls report at each step.
func (m *Members) converge(ctx context.Context, converged bool, revision uint64, report func(api.Progress)) error {
	target := m.Store.Snapshot()
	holding := map[state.NodeID]bool{}
	tick := time.NewTicker(convergeAsk)
	defer tick.Stop()
	for {
		p := m.progress(ctx, target, converged, holding)
		if revision > 0 {
			p.Applied = m.Applied()
			if p.Applied < revision {
				p.Done = false
				p.Waiting = append(p.Waiting,
					fmt.Sprintf("%s (kernel has revision %d of %d)", m.Config.Node.Name, p.Applied, revision))
			}
		}
		if ctx.Err() == nil || p.Done {
			report(p)
		}
		if p.Done {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// progress asks the nodes that may still lack records of the target.
func (m *Members) progress(ctx context.Context, target *state.Snapshot, converged bool,
	holding map[state.NodeID]bool) api.Progress {
	p := api.Progress{Done: true, Revision: target.Rev()}
	if !converged {
		return p
	}
	p.Nodes, p.Holding = 1, 1
	var ask []state.NodeID
	v := m.Store.Snapshot().View()
	for _, nv := range v.Nodes {
		switch {
		case nv.Self:
		case nv.State == state.Dead || nv.State == state.Unknown:
			p.Dead = append(p.Dead, nv.Name)
		default:
			p.Nodes++
			if holding[nv.ID] {
				p.Holding++
			} else {
				ask = append(ask, nv.ID)
			}
		}
	}
	var mu sync.Mutex
	m.Each(ctx, ask, func(ctx context.Context, id state.NodeID) {
		lacks, err := m.lacks(ctx, id, target)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err != nil:
			p.Waiting = append(p.Waiting, fmt.Sprintf("%s (%v)", v.NodeName(id), err))
		case lacks > 0:
			p.Waiting = append(p.Waiting, fmt.Sprintf("%s (lacks %d)", v.NodeName(id), lacks))
		default:
			holding[id] = true
			p.Holding++
		}
	})
	slices.Sort(p.Waiting)
	p.Done = len(p.Waiting) == 0
	return p
}

// Wait streams the progress of the cluster, one JSON object a line.
func (m *Members) Wait(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	timeout, err := time.ParseDuration(q.Get("timeout"))
	if err != nil || timeout <= 0 || timeout > maxWait {
		control.Fail(w, api.Invalid("wait: timeout %q: want more than 0 and up to %s", q.Get("timeout"), maxWait))
		return
	}
	revision, err := strconv.ParseUint(q.Get("revision"), 10, 64)
	if err != nil && q.Get("revision") != "" {
		control.Fail(w, api.Invalid("wait: revision %q: want a number", q.Get("revision")))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	if err := m.WaitDeclared(ctx); err != nil {
		control.Fail(w, err)
		return
	}
	send := control.Stream[api.Progress](w)
	var last api.Progress
	report := func(p api.Progress) { last = p; send(p) }
	if err := m.converge(ctx, q.Get("converged") == "true", revision, report); err != nil {
		last.Done = false
		last.Error = fmt.Sprintf("not within %s: %s", timeout, &last)
		report(last)
	}
}
