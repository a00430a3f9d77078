package ingress

import (
	"cmp"
	"iter"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"go4.org/netipx"

	"nodenet/internal/access"
	"nodenet/spec"
)

// table leads requests to routes. It is immutable.
type table struct {
	// hosts has the routes of each host name, those with the longest path first. Names
	// like *.example.com stand for all with one more label, and the empty one for every name.
	hosts  map[string][]*route
	former map[string]*spec.IngressRoute // by host name
	plan   *Plan                         // that it was made from
	webUI  *route                        // nil: it is off
	// outdated is closed when requests see another table.
	outdated chan struct{}
}

// route is a declared route with the backends that it leads to now.
type route struct {
	*spec.IngressRoute
	trusted  *netipx.IPSet // the clients of a private route
	devices  netip.Prefix  // see Plan
	key      string        // as people write it
	loose    string        // its path, see loosely
	backends []backend
	total    int // of the weights
	why      string
	spare    *route      // has the backends further away too; nil: none are preferred
	auth     *route      // to the service of forward_auth; nil: none is asked
	tls      *backendTLS // nil: the backends speak plain HTTP
	cors     *cors       // nil: it has no such settings
	outcome  *outcome
	outliers *outliers
	check    Check
	regexps  *regexps // nil: it has none
	ofAuth   bool     // it is the auth of another route, and in no table

	sources  []netip.Prefix // see Route
	absent   []*route       // see Route
	reserved []string       // headers that its clients cannot set

	workloads, draining bool             // see Target
	byClient            bool             // see Target
	affinity            time.Duration    // see Target
	holdUntil           time.Time        // when the replacement of its container is no longer awaited; zero: there was none
	denied              []netip.AddrPort // see Target
	gone                bool             // it has ended with its container, and only keeps its requests from other routes
}

// backend takes requests of a route.
type backend struct {
	addr   netip.AddrPort
	weight int

	// See Backend.
	identity uint64
	paths    int
	avoided  bool
}

// newRoute returns a route of a plan, with a spare for each further group of backends.
func newRoute(p Route) *route {
	out := &route{IngressRoute: p.IngressRoute, key: p.Key(), loose: loosely(p.Path), why: p.Why, outcome: new(outcome)}
	out.auth, out.tls = newAuthRoute(p), newBackendTLS(p)
	out.cors = newCORS(&p.CORS)
	out.workloads, out.draining = p.Workloads, p.Draining
	out.check = p.Check
	out.denied = p.Denied
	out.byClient = p.ByClient
	out.affinity = p.Affinity
	out.regexps = compileRegexps(p.IngressRoute)
	out.sources = p.Sources
	out.absent = newAbsent(p)
	out.reserved = reservedHeaders(p)
	to := out
	for i, group := range p.Backends {
		if i > 0 {
			to.spare = new(route)
			to = to.spare
		}
		for _, b := range group {
			to.backends = append(to.backends,
				backend{addr: b.Addr, weight: b.Weight, identity: b.Identity, paths: b.Paths, avoided: b.Avoided})
			to.total += b.Weight
		}
	}
	out.outliers = newOutliers(out)
	return out
}

// targets returns the route, after that of its forward_auth if it has one.
func (r *route) targets() []*route {
	if r.auth == nil {
		return []*route{r}
	}
	return []*route{r.auth, r}
}

// tableOf orders the routes of a plan.
func tableOf(p *Plan) *table {
	t := &table{hosts: map[string][]*route{}, plan: p}
	trusted := access.Set(p.Trusted)
	for _, planned := range p.Routes {
		r := newRoute(planned)
		r.trusted, r.devices = trusted, p.Devices
		t.hosts[r.Host] = append(t.hosts[r.Host], r)
		if r.Source == spec.FromWebUI {
			t.webUI = r
		}
	}
	t.former = map[string]*spec.IngressRoute{}
	for _, r := range p.Former {
		present := slices.ContainsFunc(t.hosts[r.Host], func(o *route) bool { return o.key == r.Key() })
		nameOnly := r.Path == "" // a certificate without a route, which no present one replaces
		if (nameOnly || !present) && (t.former[r.Host] == nil || r.Certificate != "") {
			t.former[r.Host] = r
		}
	}
	for _, routes := range t.hosts {
		slices.SortFunc(routes, longestFirst)
	}
	return t
}

// longestFirst orders the routes of a host name. Of those with the same path, exact ones come first. Then come those
// with conditions by their names, but those of labels after the others, and then the one without.
func longestFirst(a, b *route) int {
	return cmp.Or(cmp.Compare(len(b.Path), len(a.Path)), cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.key, b.key))
}

func (r *route) rank() (n int) {
	switch {
	case !r.Conditional():
		n = 2
	case r.Source == spec.FromLabel:
		n = 1
	}
	if !r.Exact {
		n += 3
	}
	return n
}

// size counts the declared routes.
func (t *table) size() int { return len(t.plan.Routes) }

// routes returns all routes, in no order.
func (t *table) routes() iter.Seq[*route] {
	return func(yield func(*route) bool) {
		for _, routes := range t.hosts {
			for _, r := range routes {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// has reports whether there is a route with the host name and path of another one.
func (t *table) has(r *route) bool { return t.counterpart(r) != nil }

// counterpart returns the route with the host name and path of another one, or nil.
func (t *table) counterpart(r *route) *route {
	for _, o := range t.hosts[r.Host] {
		if o.key == r.key {
			return o
		}
	}
	return nil
}

// find returns the route for a host and a clean path, or nil: that of the most
// specific host name with a route for the path, and of its routes the one with
// the longest path.
func (t *table) find(host, path string) *route {
	for _, routes := range t.routesOf(host) {
		for _, r := range routes {
			if r.Covers(path) && (r.regexps == nil || r.regexps.match(host, path)) {
				return r
			}
		}
	}
	return nil
}

// named returns the route that says which certificate a host name has, or nil. A former route counts after the
// present ones of its name.
func (t *table) named(host string) *spec.IngressRoute {
	present := t.declared(host)
	_, parent, _ := strings.Cut(host, ".")
	var first *spec.IngressRoute
	for _, name := range [...]string{host, "*." + parent} {
		if present != nil && present.Host == name {
			if first = cmp.Or(first, present); present.Certificate != "" {
				return present
			}
		}
		if r := t.former[name]; r != nil {
			if first = cmp.Or(first, r); r.Certificate != "" {
				return r
			}
		}
	}
	return cmp.Or(first, present)
}

// declared is named without the former routes. A wildcard's certificate is
// also for names whose own routes have none. Among the routes of one name, those of labels come last.
func (t *table) declared(host string) (first *spec.IngressRoute) {
	for _, routes := range t.routesOf(host) {
		var labelled *spec.IngressRoute
		for _, r := range routes {
			if r.gone {
				continue
			}
			if r.Host == "" && first != nil && first.Host != "" {
				break
			}
			if first = cmp.Or(first, r.IngressRoute); r.Certificate == "" {
				continue
			}
			if r.Source == spec.FromKubernetes && first.Source != r.Source {
				continue
			}
			if r.Source != spec.FromLabel {
				return r.IngressRoute
			}
			labelled = cmp.Or(labelled, r.IngressRoute)
		}
		if labelled != nil {
			return labelled
		}
	}
	return first
}

// routesOf returns the routes for a host name: its own, those of its wildcard, and those for every name.
func (t *table) routesOf(host string) [3][]*route {
	_, parent, _ := strings.Cut(host, ".")
	return [...][]*route{t.hosts[host], t.hosts["*."+parent], t.hosts[""]}
}

// cleanPath is the path by which a request is routed, with single slashes. It is
// false for a path with . or .., which clients resolve before they ask: a
// backend might resolve it to a path of another route. Java's servers do so with
// "..;x" too, where x is a parameter of the segment (RFC 3986 section 3.3).
func cleanPath(p string) (string, bool) {
	if p == "" || p == "*" {
		return "/", true
	}
	if !strings.Contains(p, "//") && !strings.Contains(p, "/.") {
		return p, p[0] == '/'
	}
	for seg := range strings.SplitSeq(p, "/") {
		if seg, _, _ = strings.Cut(seg, ";"); seg == "." || seg == ".." {
			return "", false
		}
	}
	clean := path.Clean(p)
	if strings.HasSuffix(p, "/") && clean != "/" {
		clean += "/"
	}
	return clean, p[0] == '/'
}
