package events

import (
	"maps"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A label changes when its container is recreated, so what it declares ends and begins again. The protected ones that
// have ended are remembered for this long, and up to this number of each kind.
const (
	endedLife = 24 * time.Hour
	maxEnded  = 1024
)

// ended remembers declarations from labels, by key.
type ended[T any] map[string]endedAt[T]

type endedAt[T any] struct {
	value *T
	at    time.Time
}

func (e ended[T]) end(key string, was *T, now time.Time) {
	if len(e) >= maxEnded {
		maps.DeleteFunc(e, func(_ string, x endedAt[T]) bool { return now.Sub(x.at) > endedLife })
	}
	if len(e) < maxEnded {
		e[key] = endedAt[T]{was, now}
	}
}

// resume returns the former self of a declaration that begins, or nil.
func (e ended[T]) resume(key string, now time.Time) *T {
	former := e[key]
	delete(e, key)
	if now.Sub(former.at) > endedLife {
		return nil
	}
	return former.value
}

// lapses finds the protections that end between two views, whatever the cause.
type lapses struct {
	routes    ended[spec.IngressRoute]
	services  ended[spec.Service]
	workloads ended[state.EndpointView]
}

func newLapses() *lapses {
	return &lapses{ended[spec.IngressRoute]{}, ended[spec.Service]{}, ended[state.EndpointView]{}}
}

// between returns those of a change. c lists all changed services.
func (l *lapses) between(old, v *state.View, c *state.Changes, now time.Time) (found []access.Lapse) {
	for _, e := range c.Endpoints {
		found = append(found, l.workload(e, now)...)
	}
	var changed []*state.ServiceView
	for _, s := range c.Services {
		if s.Old == nil || s.New == nil {
			found = append(found, l.service(s, now)...)
		} else if len(spec.Protections(&s.Old.Service, spec.ServiceSettings)) > 0 {
			changed = append(changed, s.Old)
		}
	}
	if len(changed)+len(c.Policies) == 0 && !c.Ingress && !c.Networks && !c.DNS && !c.Devices {
		return found
	}
	for _, r := range state.RouteChanges(old, v) {
		found = append(found, l.route(v, r, now)...)
	}
	stopped := func(x access.Lapse) bool { return x.Removed && x.Source == spec.FromLabel }
	return append(found, slices.DeleteFunc(access.Lapses(old, v, slices.Values(changed)), stopped)...)
}

// service follows a service that begins or ends.
func (l *lapses) service(c state.Change[state.ServiceView], now time.Time) []access.Lapse {
	if c.New == nil {
		if was := c.Old.Service; was.Source == spec.FromLabel && len(spec.Protections(&was, spec.ServiceSettings)) > 0 {
			l.services.end(was.Key(), &was, now)
		}
		return nil
	}
	if former := l.services.resume(c.New.Key(), now); former != nil {
		return access.ServiceLapses(former, &c.New.Service)
	}
	return nil
}

// route follows a route that begins or ends.
func (l *lapses) route(v *state.View, c state.Change[spec.IngressRoute], now time.Time) []access.Lapse {
	serves := func(r *spec.IngressRoute) bool { return r != nil && r.Service != state.ClosedService }
	if serves(c.Old) && !serves(c.New) && c.Old.Source == spec.FromLabel && (c.Old.Protected() || v.Trust.Private(c.Old)) {
		l.routes.end(c.Old.Key(), c.Old, now)
	}
	if serves(c.Old) || !serves(c.New) {
		return nil
	}
	if former := l.routes.resume(c.New.Key(), now); former != nil {
		return access.RouteLapses(v, former, c.New)
	}
	return nil
}

// recordLapses records those that all nodes see on the first keeper. It may never have seen a protection that a
// concurrent write has replaced, so the author of that records it, as does the node of a Nodefile's network.
func (w *watcher) recordLapses(old, v *state.View, c *state.Changes) {
	for _, l := range w.lapses.between(old, v, c, time.Now()) {
		if w.keeper == v.Self || l.OfThisNode() || w.overwritten(l.Object()) {
			w.record(api.Event{Kind: api.EventProtection, Subject: l.Name, Text: l.Text})
		}
	}
}

// overwritten reports whether this node's change of an object has lost to a concurrent one.
func (h *History) overwritten(o state.Object) bool {
	return slices.ContainsFunc(h.Store.Snapshot().Losses(h.Now()), func(l state.Loss) bool {
		return l.Loser.Version.Node == h.Self && l.ID.Object() == o
	})
}
