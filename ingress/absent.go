package ingress

import (
	"cmp"
	"slices"
	"strings"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A route is absent if it is declared, but not in the view: its record is invalid, its labels have an error or lose to
// an operator's route, or its node has not written it yet. A wider route would serve its requests without its
// protection. So each route of a plan lists the absent ones that it stands in for, and refuses their requests.

// absences finds the absent routes of one view.
type absences struct {
	v       *state.View
	inForce map[string]*spec.IngressRoute // by key; made at the first label
	invalid []*spec.IngressRoute
	byLabel map[*state.ServiceView]*labelledAbsences
}

// labelledAbsences is what the labels of a service's backends declare in vain.
type labelledAbsences struct {
	routes  []*spec.IngressRoute
	unnamed bool     // the host name or path of a protected route cannot be read
	vouched []string // see Route.Vouched
}

func newAbsences(v *state.View) *absences {
	a := &absences{v: v, byLabel: map[*state.ServiceView]*labelledAbsences{}}
	for _, record := range v.Invalid {
		if record.ID.Kind != state.KindIngress {
			continue
		}
		// Only its key is known, which a later release may write in a way that does not validate here.
		if r, _ := spec.ParseIngressRoute(record.ID.Key); r.Path != "" {
			r.StringPrefix = !r.Exact && r.Path != "/"
			a.invalid = append(a.invalid, &r)
		}
	}
	return a
}

// close fills in what a route must refuse and remove because others are absent.
func (a *absences) close(r *Route) {
	for _, invalid := range a.invalid {
		// Of two declarations, labels lose, and among labels the more open one.
		mayLose := r.Key() == invalid.Key() && r.Source == spec.FromLabel && !r.Protected()
		if mayLose || a.route(invalid.Key()) == nil && StandsIn(r.IngressRoute, invalid) {
			r.Absent = append(r.Absent, invalid)
		}
	}
	s, _ := Backends(a.v, r.IngressRoute)
	if s == nil {
		return
	}
	labelled := a.ofService(s)
	r.Vouched = withHeaders(r.Vouched, labelled.vouched)
	for _, absent := range labelled.routes {
		if StandsIn(r.IngressRoute, absent) && access.Weakens(a.v, r.IngressRoute, absent) {
			place := absent.Bare()
			place.StringPrefix = absent.StringPrefix
			r.Absent = append(r.Absent, &place)
		}
	}
	if labelled.unnamed && r.Source != spec.FromLabel { // a route from labels is a valid replica's
		r.Absent = append(r.Absent, &spec.IngressRoute{Path: "/"})
	}
}

// StandsIn reports whether a route gets requests that another one would take from it.
func StandsIn(r, other *spec.IngressRoute) bool {
	if r.Host != other.Host {
		_, parent, _ := strings.Cut(other.Host, ".")
		return (r.Host == "" || r.Host == "*."+parent) && (r.Covers(other.Path) || other.Covers(r.Path))
	}
	return r.Covers(other.Path) && (!r.Exact || other.Exact) || other.PassThrough
}

// route returns the view's route with a key, or nil.
func (a *absences) route(key string) *spec.IngressRoute {
	if a.inForce == nil {
		a.inForce = make(map[string]*spec.IngressRoute, len(a.v.Ingress))
		for _, r := range a.v.Ingress {
			a.inForce[r.Key()] = r
		}
	}
	return a.inForce[key]
}

func (a *absences) ofService(s *state.ServiceView) *labelledAbsences {
	found := a.byLabel[s]
	if found != nil {
		return found
	}
	found = new(labelledAbsences)
	a.byLabel[s] = found
	if s.Source == spec.FromKubernetes {
		return found
	}
	for i := range s.Backends {
		e := workloadOf(a.v, &s.Backends[i])
		if e == nil {
			continue
		}
		for label := range e.Labels {
			if strings.HasPrefix(label, state.LabelIngress) {
				a.readLabel(e.Labels, label, found)
			}
		}
	}
	slices.SortStableFunc(found.routes, func(a, b *spec.IngressRoute) int { return cmp.Compare(a.Key(), b.Key()) })
	return found
}

// readLabel adds the absent routes of a label, if that lists routes.
func (a *absences) readLabel(labels map[string]string, label string, found *labelledAbsences) {
	base, suffix := state.CutLabel(label)
	closes := label == state.LabelIngressClosed
	if base != state.LabelIngress && !closes || labels[label] == "" {
		return
	}
	for _, item := range LabelItems(labels[label]) {
		var partial bool
		if closes {
			item, partial = strings.CutSuffix(strings.TrimSpace(item), "*")
		}
		r, err := LabelledRoute(item)
		if err != nil {
			found.unnamed = found.unnamed || closes || restricts(labels, suffix)
			continue
		}
		if present := a.route(r.Key()); present != nil {
			found.vouched = withHeaders(found.vouched, vouchedWhileClosed(present))
			continue
		}
		if closes {
			suffix = "." + r.Name // the labels of its conditions
		}
		err = ReadLabelSettings(labels, suffix, &r)
		found.vouched = withHeaders(found.vouched, r.AuthHeaders)
		if closes || hasMisspeltRestriction(labels) || err != nil && restricts(labels, suffix) {
			partial = partial || r.StringPrefix
			r = *state.ClosedRoute(&r)
			r.StringPrefix = partial
		}
		if closed := state.ClosedRoute(&r); err != nil || closed.Validate() != nil { // its conditions are in doubt
			r.MatchHost = nil
			r.MatchPath = nil
		}
		found.routes = append(found.routes, &r)
	}
}

// vouchedWhileClosed returns the headers of auth_header that a closed route has had.
func vouchedWhileClosed(r *spec.IngressRoute) (names []string) {
	if r.Service != state.ClosedService {
		return nil
	}
	for _, h := range r.RequestHeaders {
		names = append(names, h.Name)
	}
	return names
}

// restricts reports whether labels may be meant to protect the routes whose labels end in a suffix.
func restricts(labels map[string]string, suffix string) bool {
	isSet := func(restriction string) bool {
		_, set := labels[restriction+suffix]
		return set && restriction != state.LabelIngressClosed
	}
	return slices.ContainsFunc(state.RouteRestrictions, isSet) || hasMisspeltRestriction(labels)
}

func hasMisspeltRestriction(labels map[string]string) bool {
	for label := range labels {
		meant, _ := state.MeantLabel(label)
		if base, _ := state.CutLabel(meant); slices.Contains(state.RouteRestrictions, base) {
			return true
		}
	}
	return false
}

// absentFor returns the absent route that would take some spelling of a request from this one, or nil.
func (r *route) absentFor(host, path string) *route {
	if len(r.absent) == 0 {
		return nil
	}
	_, parent, _ := strings.Cut(host, ".")
	loose := loosely(path)
	for _, a := range r.absent {
		hasHost := a.Host == "" || a.Host == host || a.Host == "*."+parent
		if hasHost && (r.PassThrough || a.coversLoosely(host, loose)) { // the paths of pass_through are unknown
			return a
		}
	}
	return nil
}

// newAbsent returns the absent routes of a planned one, in the form of closed routes.
func newAbsent(p Route) (list []*route) {
	for _, place := range p.Absent {
		closed := state.ClosedRoute(place)
		closed.StringPrefix = place.StringPrefix
		list = append(list, newRoute(Route{IngressRoute: closed}))
	}
	return list
}

// whyAbsent explains the refusal of a request that belongs to an absent route.
func whyAbsent(key string) string {
	return "refused: the protected route " + key + " is declared but not in force, and `nodectl status` on its node names the cause"
}
