package events

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

const (
	viewPause   = 50 * time.Millisecond // so that a burst of changes is compared once
	statusEvery = 10 * time.Second
)

// watcher finds the events in what all nodes see. One node records each: that of a backend, the one that checks it,
// or else the first keeper.
type watcher struct {
	record func(api.Event)
	keeper state.NodeID // the first one, in the last view
	// down has what has failed and not recovered, by the key of the service: its backends, and "" for itself.
	// A backend that is ready for the first time is no event.
	down   map[string]map[string]bool
	faults map[string]map[string]int // for how many looks a failure has lasted, by part and code
	lapses *lapses
	// overwritten is History.overwritten.
	overwritten func(state.Object) bool
}

func newWatcher(record func(api.Event)) *watcher {
	return &watcher{record: record, down: map[string]map[string]bool{}, lapses: newLapses(),
		overwritten: func(state.Object) bool { return false }}
}

// Run records what happens to nodes, services, backends and this node's status until ctx ends.
func (h *History) Run(ctx context.Context) error {
	h.started.Do(func() {
		h.Record(api.Event{Kind: api.EventNode, Subject: h.Config.Node.Name, Text: "the daemon started, version " + h.Version})
	})
	feed := h.Store.Subscribe()
	defer feed.Close()
	status, minute := reconcile.Beat(statusEvery), reconcile.Beat(period)
	w, missing := newWatcher(h.Record), map[state.NodeID]missed{}
	w.overwritten = h.overwritten
	var old *state.View
	var changed <-chan struct{}
	var pause <-chan time.Time
	for declared := h.Declared; ; {
		select {
		case <-declared:
			old, declared, changed = h.Store.Snapshot().View(), nil, feed.C()
		case <-changed:
			_, _, sn := feed.Take()
			w.compare(old, sn.View())
			old, changed, pause = sn.View(), nil, time.After(viewPause)
		case <-pause:
			changed = feed.C()
		case <-status:
			w.status(h.Problems())
			h.findCuts(ctx, missing)
			status = reconcile.Beat(statusEvery)
		case <-minute:
			minute = reconcile.Beat(period)
			h.summarize()
		case <-ctx.Done():
			return nil
		}
	}
}

func (w *watcher) compare(old, v *state.View) {
	c := v.Since(old)
	all := c.All
	if all {
		c = &state.Changes{Nodes: true, Ingress: true}
		for s := range v.Services() {
			c.Services = append(c.Services, state.Change[state.ServiceView]{Old: old.Service(s.Key()), New: s})
		}
		maps.DeleteFunc(w.down, func(key string, _ map[string]bool) bool { return v.Service(key) == nil })
	}
	members := all || c.InNodes(state.NodeLiveness|state.NodeRest)
	if w.keeper == "" || members {
		w.keeper = placement.Chosen(v, election, (*state.NodeView).Available)
	}
	w.recordLapses(old, v, c)
	first := w.keeper == v.Self
	if first && members {
		w.nodes(old, v)
	}
	for _, s := range c.Services {
		switch {
		case s.New == nil:
			delete(w.down, s.Old.Key())
		case s.Old != nil:
			w.service(v, s.Old, s.New, first)
		}
	}
}

func (w *watcher) nodes(old, v *state.View) {
	for i := range old.Nodes {
		was := &old.Nodes[i]
		e := api.Event{Kind: api.EventNode, Subject: was.Name}
		switch now := v.NodeByID(was.ID); {
		case was.Self:
			continue
		case now == nil:
			e.Text = was.Name + " is no member any more"
		case was.State.Living() && now.State == state.Dead:
			e.Text, e.Failure = was.Name+" is dead: it does not respond", true
		case was.State == state.Dead && now.State.Living():
			e.Text = was.Name + " is alive again"
		default:
			continue
		}
		w.record(e)
	}
}

func (w *watcher) service(v *state.View, old, s *state.ServiceView, first bool) {
	was, down := w.down[s.Key()], map[string]bool{}
	now := make(map[string]*state.BackendOf, len(s.Backends))
	for i := range s.Backends {
		now[s.Backends[i].Key] = &s.Backends[i]
	}
	for i := range old.Backends {
		before := &old.Backends[i]
		b := now[before.Key]
		e := api.Event{Kind: api.EventBackend, Subject: s.FullName()}
		switch {
		case b == nil:
			b, e.Text = before, "is gone"
		case b.Ready && was[b.Key]:
			e.Text = "is ready again"
		case b.Ready, b.Draining:
		case was[b.Key]:
			down[b.Key] = true
		case before.Ready || b.Failed && !before.Failed && !before.Draining:
			e.Text, e.Failure, down[b.Key] = "is not ready: "+b.Why, true, true
		}
		if by := cmp.Or(b.Node, b.By); e.Text != "" && (by == v.Self || by == "" && first) {
			e.Text = fmt.Sprintf("backend %s of %s %s", backendName(b), s.FullName(), e.Text)
			w.record(e)
		}
	}
	e := api.Event{Kind: api.EventService, Subject: s.FullName()}
	switch serves := Serves(s); {
	case !serves && Serves(old):
		e.Text, e.Failure, down[""] = s.FullName()+" has no ready backend", true, true
	case !serves && was[""]:
		down[""] = true
	case was[""]:
		e.Text = s.FullName() + " has a ready backend again"
	}
	if e.Text != "" && first {
		w.record(e)
	}
	if w.down[s.Key()] = down; len(down) == 0 {
		delete(w.down, s.Key())
	}
}

// Serves reports whether a service has a backend for new connections. A draining one is used if no other is ready.
func Serves(s *state.ServiceView) bool {
	return slices.ContainsFunc(s.Backends, func(b state.BackendOf) bool { return b.Ready || b.Draining })
}

func backendName(b *state.BackendOf) string {
	if b.Hostname == "" {
		return b.Addr.String()
	}
	return fmt.Sprintf("%s (%s)", b.Hostname, b.Addr)
}

// status records the failures that last for two looks in a row: many last a moment, after a change.
func (w *watcher) status(problems []api.Problem) {
	faults := map[string]map[string]int{}
	for _, p := range problems {
		if !p.Failed() {
			continue
		}
		looks := w.faults[p.Part][p.Code] + 1
		if faults[p.Part] == nil {
			faults[p.Part] = map[string]int{}
			maps.Copy(faults[p.Part], w.faults[p.Part]) // they end when the part works again
		}
		if looks == 2 && faults[p.Part][p.Code] < looks {
			w.record(api.Event{Kind: api.EventStatus, Subject: p.Part, Failure: true, Text: p.Part + ": " + p.Text})
		}
		faults[p.Part][p.Code] = looks
	}
	for part, looks := range w.faults {
		if faults[part] == nil && slices.Max(slices.Collect(maps.Values(looks))) >= 2 {
			w.record(api.Event{Kind: api.EventStatus, Subject: part, Text: part + " works again"})
		}
	}
	w.faults = faults
}
