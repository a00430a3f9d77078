package access

import (
	"cmp"
	"slices"
	"strings"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

// RouteLapses compares two declarations of a route, by the trust of a view.
func RouteLapses(v *state.View, was, now *spec.IngressRoute) []Lapse {
	return routeLapse(v, was, now, was.Key(), was.Source, unprotected)
}

// routeLapse returns what the requests lose that one route had, and another one gets. key is the route that changed.
func routeLapse(v *state.View, was, now *spec.IngressRoute, key, source, how string) []Lapse {
	if state.IsClosedRoute(now) || was.Source == spec.FromWebUI {
		return nil
	}
	protected := *was
	if state.IsClosedRoute(was) { // its client is a placeholder
		protected.Clients = nil
	}
	found := lapseOf(config.Ingress.Word, key, source, routeLoses(v, protected, *now), how)
	if found != nil && now.Public {
		found[0].Stated = []string{"private"}
	}
	return found
}

// routeLoses returns the protections in force that one route has, and the next lacks.
func routeLoses(v *state.View, was, next spec.IngressRoute) []string {
	was.Private = v.Trust.Private(&was)
	next.Private = v.Trust.Private(&next)
	next.Public = false // the caller knows whether anybody has stated it
	return was.ProtectionsLost(&next)
}

// routeLapses compares each changed route with its former self. It also follows the requests that move to another route
// of the same service, as from a protected /admin to an open /.
func routeLapses(before, after *state.View) (all []Lapse) {
	changes := state.RouteChanges(before, after)
	if len(changes) == 0 {
		return nil
	}
	old, next := byHost(before), byHost(after)
	for _, c := range changes {
		was, now := c.Old, c.New
		if was != nil && now != nil {
			all = append(all, RouteLapses(after, was, now)...)
		}
		if now != nil && (was == nil || was.Service != now.Service) {
			for _, from := range old.sharing(now, next) {
				how := "takes requests from " + from.Key() + ", which is protected by"
				all = append(all, routeLapse(after, from, now, now.Key(), "", how)...)
			}
		}
		if was != nil && (now == nil || was.StringPrefix && !now.StringPrefix) {
			for _, to := range next.sharing(was, old) {
				found := routeLapse(after, was, to, was.Key(), was.Source, "its requests go to "+to.Key()+", which lacks")
				for i := range found {
					found[i].Removed = now == nil
					found[i].Stated = nil
				}
				all = append(all, found...)
			}
		}
	}
	return all
}

// routeTable has the routes without conditions, by host name.
type routeTable map[string][]*spec.IngressRoute

func byHost(v *state.View) routeTable {
	t := routeTable{}
	for _, r := range v.Ingress {
		if !r.Conditional() {
			t[r.Host] = append(t[r.Host], r)
		}
	}
	return t
}

// hostsFor returns the host names whose routes serve one, from the most specific.
func hostsFor(host string) []string {
	if host == "" {
		return []string{""}
	}
	_, parent, _ := strings.Cut(host, ".")
	return slices.Compact([]string{host, "*." + parent, ""})
}

// find returns the route for a request, or nil. The ingress chooses alike. The route with the key except does not count.
func (t routeTable) find(host, path, except string) (found *spec.IngressRoute) {
	for _, name := range hostsFor(host) {
		for _, r := range t[name] {
			better := found == nil || len(r.Path) > len(found.Path) || r.Exact && r.Path == found.Path
			if better && r.Covers(path) && r.Key() != except {
				found = r
			}
		}
		if found != nil {
			return found
		}
	}
	return nil
}

// sharing returns the other routes of t that lead to the service of r, and get requests which r gets in its own table.
func (t routeTable) sharing(r *spec.IngressRoute, own routeTable) (routes []*spec.IngressRoute) {
	paths := []string{r.Path}
	if r.StringPrefix {
		paths = append(paths, r.Path+"x")
	}
	for _, name := range hostsFor(r.Host)[1:] {
		for _, wider := range t[name] {
			if r.Covers(wider.Path) {
				paths = append(paths, wider.Path)
			}
		}
	}
	for _, path := range paths {
		other := t.find(r.Host, path, r.Key())
		if other == nil || other.Service != r.Service || r.Service == "" {
			continue
		}
		rival := cmp.Or(own.find(r.Host, path, ""), r)
		gets := rival == r || r.Conditional() && (rival.Host != r.Host || len(rival.Path) <= len(r.Path))
		if gets && !slices.Contains(routes, other) {
			routes = append(routes, other)
		}
	}
	return routes
}
