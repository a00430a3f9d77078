package state

import (
	"slices"
	"strings"

	"nodenet/spec"
)

// KindIngress: class Owner (Nodefile, labels) or Cluster (command), key
// spec.IngressRoute.Key, value spec.IngressRoute.
const KindIngress Kind = "ingress"

func ingressChanged(d *derivation, e edit) { d.dirty.ingress = append(d.dirty.ingress, e.new.ID.Key) }

// ingressStep updates the dirty routes.
func (d *derivation) ingressStep() {
	if len(d.dirty.ingress) == 0 {
		return
	}
	d.routes.update(d, d.dirty.ingress, (*spec.IngressRoute).Key, spec.IngressRoute.WithoutOrigin,
		func(r *spec.IngressRoute) string { return "ingress " + r.Key() })
	list, conflicts := slices.Clone(d.routes.list), d.routes.conflicts()
	guards := slices.DeleteFunc(slices.Clone(list), func(r *spec.IngressRoute) bool {
		return r.Source == spec.FromLabel || r.Source == spec.FromKubernetes || !r.Protected() && !r.Private
	})
	list = slices.DeleteFunc(list, func(r *spec.IngressRoute) bool {
		if r.Source != spec.FromLabel {
			return false
		}
		i := slices.IndexFunc(guards, func(g *spec.IngressRoute) bool { return takesFrom(r, g) })
		if i >= 0 {
			conflicts = append(conflicts, Conflict{What: "ingress " + r.Key(), Winner: "route " + guards[i].Key(), Loser: "labels",
				Detail: "labels cannot take requests from a route with private, client, user or forward_auth: use `nodectl ingress add` instead"})
		}
		return i >= 0
	})
	list = slices.DeleteFunc(list, func(r *spec.IngressRoute) bool {
		protected := BypassedBy(r, d.routes.list)
		if protected != nil {
			conflicts = append(conflicts, Conflict{What: "ingress " + r.Key(), Winner: "route " + protected.Key(), Loser: "pass_through",
				Detail: "pass_through would skip the protections of that route: remove one of the two"})
		}
		return protected != nil
	})
	list = withoutTakeovers(list) // the watcher reports them
	list, displaced := d.withWebUI(list)
	conflicts = append(conflicts, displaced...)
	if !slices.Equal(list, d.Ingress) {
		d.Ingress, d.changed.Ingress = list, true
	}
	if !slices.Equal(conflicts, d.ingressConflicts) {
		d.ingressConflicts, d.dirty.conflicts = conflicts, true
	}
}

// labelRank orders the declarations of a route, so that a workload's labels never remove a protection: they come
// last, and among them a protected route comes first.
func labelRank(r *Record) int {
	route, ok := r.val.(*spec.IngressRoute)
	if !ok || !byLabels(r) {
		return 0
	}
	return 1 + Openness(route)
}

// Openness orders the declarations of one route, from the most restricted at 0.
func Openness(r *spec.IngressRoute) (n int) {
	if !r.Protected() {
		n = 3
	}
	switch {
	case r.Private:
		return n
	case r.Public:
		return n + 2
	}
	return n + 1
}

// takesFrom reports whether a route gets requests that another one would get without it. Routes without a host
// name are only the fallback for those with one, and lose nothing to them.
func takesFrom(r, other *spec.IngressRoute) bool {
	if r.Host == other.Host && r.Path == other.Path && r.Exact == other.Exact && !r.PassThrough {
		return !other.Conditional() // among routes with conditions, those of labels come last
	}
	if r.Host == other.Host {
		return r.PassThrough || !other.Exact && other.Covers(r.Path)
	}
	_, parent, _ := strings.Cut(r.Host, ".")
	return other.Host == "*."+parent && (other.Covers(r.Path) || r.Covers(other.Path))
}

// TargetOf returns how to find a backend's port for the service's port that a route
// names. A headless service may have no ports, and a number is then the backend's own.
func (s *ServiceView) TargetOf(r *spec.IngressRoute) (func(*BackendOf) uint16, bool) {
	for i := range s.Ports {
		p := &s.Ports[i]
		inRange := p.Port <= r.Port && r.Port <= max(p.Port, p.Last)
		if p.Protocol != "tcp" || r.PortName != "" && r.PortName != p.Name || r.Port != 0 && !inRange {
			continue
		}
		return func(b *BackendOf) uint16 {
			switch {
			case b.PassedOver(i):
				return 0
			case b.Targets[i] == 0 || r.Port == 0:
				return b.Targets[i]
			}
			return b.Targets[i] + r.Port - p.Port
		}, true
	}
	return func(*BackendOf) uint16 { return r.Port }, len(s.Ports) == 0 && r.Port != 0
}

// BypassedBy returns the first of some routes whose protections a route with pass_through would skip, or nil. The
// service would get that route's paths undecrypted.
func BypassedBy(r *spec.IngressRoute, routes []*spec.IngressRoute) *spec.IngressRoute {
	if !r.PassThrough || r.Source == spec.FromKubernetes {
		return nil
	}
	own := spec.Protections(r, spec.IngressSettings)
	for _, other := range routes {
		counts := other.Source != spec.FromLabel || r.Source == spec.FromLabel
		if other.Host != r.Host || other.Service != r.Service || other.Key() == r.Key() || !counts {
			continue
		}
		if len(spec.Lacking(spec.Protections(other, spec.IngressSettings), own)) > 0 {
			return other
		}
	}
	return nil
}
