package webroutes

import (
	"reflect"
	"slices"

	"nodenet/ingress"
	"nodenet/internal/access"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A route from labels ends with its last container. If its service has other backends, a wider route would then serve
// them its requests without its protection. So the node keeps the record, until a replacement of the container shows
// that the labels were removed on purpose.

// keepEnded adds to want this node's protected routes that must outlast their containers.
func (c *Routes) keepEnded(sn *state.Snapshot, want map[string]spec.IngressRoute) {
	var kept []string
	keeps := false
	stored := map[string]bool{}
	for own := range state.Of[spec.IngressRoute](sn, c.Self) {
		key := own.Key()
		stored[key] = true
		if _, declared := want[key]; declared || own.Source != spec.FromLabel || isRedeclared(sn, own) {
			continue
		}
		declaring, others := backendsOf(sn.View(), own)
		if len(others) == 0 || isReplaced(c.declarers[key], others) || !hasOpenStandIn(sn.View(), own) {
			continue
		}
		want[key] = *own
		keeps = true
		if declaring == 0 {
			kept = append(kept, key)
		}
	}
	for key := range c.declarers {
		if _, declared := want[key]; !declared && !stored[key] {
			delete(c.declarers, key)
		}
	}
	slices.Sort(kept)
	c.kept.Store(&kept)
	c.keeps.Store(keeps)
}

// isRedeclared reports whether a route has another declaration with other settings.
func isRedeclared(sn *state.Snapshot, r *spec.IngressRoute) bool {
	for _, other := range state.Find[spec.IngressRoute](sn, state.ByKey(r.Key())) {
		if other.Source != spec.FromLabel || !reflect.DeepEqual(other.WithoutOrigin(), r.WithoutOrigin()) {
			return true
		}
	}
	return false
}

// backendsOf counts the backends of a route's service whose labels declare it, and returns the others. A backend that
// is no workload is nil.
func backendsOf(v *state.View, r *spec.IngressRoute) (declaring int, others []*state.EndpointView) {
	s := v.Service(spec.KeyOf(r.Service))
	if s == nil {
		return 0, nil
	}
	for i := range s.Backends {
		e := v.Endpoint(s.Backends[i].Node, s.Backends[i].Endpoint)
		if e != nil && ingress.DeclaredBy(e.Labels, r.Key()) {
			declaring++
		} else {
			others = append(others, e)
		}
	}
	return declaring, others
}

// isReplaced reports whether some backends have taken the place of a route's last container. That is nil if this
// daemon has not seen it. Without Compose, only their age tells a rollout from containers with another job.
func isReplaced(was *state.EndpointView, backends []*state.EndpointView) bool {
	if was == nil {
		return false
	}
	service := was.Labels[state.LabelComposeService]
	replaces := func(e *state.EndpointView) bool {
		if e == nil {
			return false
		}
		if service != "" {
			return e.Labels[state.LabelComposeService] == service &&
				e.Labels[state.LabelComposeProject] == was.Labels[state.LabelComposeProject]
		}
		return e.Owner == was.Owner && (e.ID == was.ID || e.Name != "" && e.Name == was.Name)
	}
	isOlder := func(e *state.EndpointView) bool { return e == nil || e.Created <= was.Created }
	return slices.ContainsFunc(backends, replaces) || service == "" && !slices.ContainsFunc(backends, isOlder)
}

// hasOpenStandIn reports whether a route to the same service would take a route's requests, and admit more clients.
func hasOpenStandIn(v *state.View, r *spec.IngressRoute) bool {
	return slices.ContainsFunc(v.Ingress, func(o *spec.IngressRoute) bool {
		return o.Service == r.Service && ingress.StandsIn(o, r) && access.Weakens(v, o, r)
	})
}

var routeKept = health.Warning("route-kept")

// KeptStatus reports the routes that outlast their containers.
func (c *Routes) KeptStatus() (st health.Report) {
	kept := c.kept.Load()
	if kept == nil {
		return st
	}
	for _, key := range *kept {
		st.Add(routeKept, key, "route "+key+" outlasts its container, because a wider route would serve its requests "+
			"without its protection", "start the container; to drop the protection, declare the route without it, "+
			"by a label or `nodectl apply --drop SETTING`")
	}
	return st
}
