package ingress

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"nodenet/spec"
)

// Nothing announces a deploy. Each node infers it from two consecutive tables: a workload has left a route, or a route
// from labels has ended. The route then holds the requests that no backend takes, for holdFor.

// holdFor is how long a route waits for the replacement of a container, and how long a request waits at most.
const holdFor = 30 * time.Second

const whyGone = "its container has stopped, and requests are held for a replacement"

// holds reports whether the route waits for the replacement of a container.
func (r *route) holds(now time.Time) bool { return now.Before(r.holdUntil) }

// succeeding returns the table that follows another one. It has the planned routes, and keeps those from labels that
// have just ended. expires is when the first of these runs out; zero: there is none.
func (t *table) succeeding(was *table, now time.Time) (_ *table, expires time.Duration) {
	next := &table{hosts: maps.Clone(t.hosts), former: t.former, plan: t.plan, webUI: t.webUI,
		outdated: make(chan struct{})}
	for host, routes := range was.hosts {
		for _, old := range routes {
			if r := t.counterpart(old); r != nil {
				r.inheritHold(old, now)
				continue
			}
			if old.Source != spec.FromLabel || old.gone && !old.holds(now) || t.overrules(old, was) {
				continue
			}
			gone := old.asGone(now)
			next.hosts[host] = append(slices.Clone(next.hosts[host]), gone)
			slices.SortFunc(next.hosts[host], longestFirst)
			left := gone.holdUntil.Sub(now)
			expires = min(cmp.Or(expires, left), left)
		}
	}
	return next, expires
}

// inheritHold continues the wait of a route's previous version, or begins one.
func (r *route) inheritHold(old *route, now time.Time) {
	if r == old { // requests already see it
		return
	}
	if r.Source != spec.FromLabel && r.Service != old.Service { // an operator has changed it
		return
	}
	r.holdUntil = old.holdUntil
	hasLeft := func(b backend) bool {
		return !slices.ContainsFunc(r.backends, func(o backend) bool { return o.addr == b.addr }) &&
			!slices.Contains(r.denied, b.addr) // a new policy is no deploy
	}
	if old.workloads && (r.draining && !old.draining || slices.ContainsFunc(old.backends, hasLeft)) {
		r.holdUntil = now.Add(holdFor)
	}
}

// asGone returns the route without its backends. Its access rules still decide which requests are held.
func (r *route) asGone(now time.Time) *route {
	if r.gone {
		return r
	}
	gone := newRoute(Route{IngressRoute: r.IngressRoute, Target: Target{Why: whyGone}, Sources: r.sources})
	gone.trusted, gone.devices = r.trusted, r.devices
	gone.gone, gone.holdUntil = true, now.Add(holdFor)
	return gone
}

// overrules reports whether an operator has just protected the path of a route from labels. That ends the route, although
// its container runs.
func (t *table) overrules(labelled *route, was *table) bool {
	guard := t.find(labelled.Host, labelled.Path)
	if guard == nil || guard.Source == spec.FromLabel || !guard.Protected() && !guard.Private {
		return false
	}
	before := was.counterpart(guard)
	return before == nil || !before.declaredAs(guard)
}

// declaredAs reports whether two routes have the same host name, path, service and settings.
func (r *route) declaredAs(o *route) bool {
	return r.IngressRoute == o.IngressRoute || reflect.DeepEqual(r.WithoutOrigin(), o.WithoutOrigin())
}
