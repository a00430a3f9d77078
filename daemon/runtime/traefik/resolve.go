package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/spec"
)

// place is the key of a possible route.
type place struct {
	host, path string
	exact      bool
}

// sample returns a path that the route would get, and no more specific one.
func (p place) sample() string {
	if p.exact {
		return p.path
	}
	return join(p.path, "/"+marker)
}

// sibling returns a path that begins with that of the place, but has a longer last segment.
func (p place) sibling() string { return p.path + marker }

// placesOf returns the places at which rules or middlewares may change their result for a host, broad ones first.
func placesOf(host string, routers []*router) (places []place) {
	paths := []string{""}
	for _, r := range routers {
		for _, p := range slices.Concat(r.rule.paths, r.paths) {
			paths = append(paths, strings.TrimSuffix(p, "/"))
		}
	}
	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	for _, p := range slices.Compact(paths) {
		if places = append(places, place{host: host, path: cmp.Or(p, "/")}); p != "" {
			places = append(places, place{host: host, path: p, exact: true})
		}
		places = append(places, place{host: host, path: p + "/", exact: true})
	}
	return places
}

// check runs all its samples through a router. After any error, none of its routes is served.
func (t *translation) check(r *router) {
	for known := -1; known < len(r.paths) && r.err == nil; { // middlewares add paths
		known = len(r.paths)
		for _, host := range append([]string{""}, r.rule.hosts...) {
			for _, p := range placesOf(host, []*router{r}) {
				if r.rule.match(host, p.sample()) == no {
					continue
				}
				for _, l := range r.listeners {
					r.err = cmp.Or(r.err, t.checkAt(r, l, p))
				}
			}
		}
	}
}

func (t *translation) checkAt(r *router, l listener, p place) error {
	q, err := t.outcome(r, l, p.host, p.sample())
	if err != nil || q.upgraded {
		return err
	}
	r.responds = true
	if p.exact && r.rule.match(p.host, join(p.path, "/"+marker)) != no { // it rarely needs a route of its own
		return nil
	}
	_, err = q.routeAt(p)
	return err
}

// claim is the router that Traefik would choose for a sample on one listener.
type claim struct {
	*router
	listener
	request *request // nil: it is not served
	err     error
}

// byPriority orders routers as Traefik tries them. It leaves ties to chance, and here they go to the safer router.
func byPriority(a, b *router) int {
	refused := func(r *router) bool { return r.err != nil && !errors.Is(r.err, errUnattached) }
	return cmp.Or(first(a.protocol == "tcp", b.protocol == "tcp"), cmp.Compare(b.priority, a.priority),
		first(refused(a), refused(b)), first(a.err == nil, b.err == nil), first(a.tls, b.tls),
		len(list(b.options["middlewares"]))-len(list(a.options["middlewares"])), strings.Compare(a.name, b.name))
}

// first orders true before false.
func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// claims returns the winner of each listener. routers are in the order of byPriority.
func (t *translation) claims(routers []*router, host, path string) (claims []claim) {
	for i, r := range routers {
		unclaimed := func(l listener) bool {
			return !slices.ContainsFunc(claims, func(c claim) bool { return c.listener == l })
		}
		if !slices.ContainsFunc(r.listeners, unclaimed) { // its patterns would add scenarios
			continue
		}
		v := r.rule.match(host, path)
		if v == no {
			continue
		}
		for _, l := range r.listeners {
			if !unclaimed(l) || v == maybe && protectsNothing(r, routers[i+1:], l, host, path) {
				continue
			}
			c := claim{router: r, listener: l}
			c.request, c.err = t.outcome(r, l, host, path)
			if m := t.mapping.Find(spec.TraefikEntrypoint, l.entrypoint); c.err == nil || m == nil || !m.Redirect {
				claims = append(claims, c)
			}
		}
	}
	return claims
}

// protectsNothing reports whether the requests of a router with an unknown matcher may go to the next router: that has
// the same service, and at least its middlewares.
func protectsNothing(r *router, lower []*router, l listener, host, path string) bool {
	i := slices.IndexFunc(lower,
		func(o *router) bool { return slices.Contains(o.listeners, l) && o.rule.match(host, path) == yes })
	if i < 0 {
		return false
	}
	next := lower[i]
	lacks := func(name string) bool { return !slices.Contains(list(next.options["middlewares"]), name) }
	return r.service != nil && r.service == next.service && r.options["tls.options"] == next.options["tls.options"] &&
		!slices.ContainsFunc(list(r.options["middlewares"]), lacks)
}

// entry is a route that the ingress gets.
type entry struct {
	route spec.IngressRoute
	claim        // its request is nil if the route is closed; so is its router if no router matches
	above *entry // that would get the requests otherwise

	conditions []assumption // of the route
}

// hostsFor returns the hosts of the routes that the ingress tries for a name.
func hostsFor(host string) []string {
	_, parent, _ := strings.Cut(host, ".")
	return []string{host, "*." + parent, ""}
}

// covering returns the entry that gets a request, or nil.
func (t *translation) covering(host, path string) *entry {
	for _, h := range hostsFor(host) {
		for _, e := range slices.Backward(t.table[h]) {
			if e.route.Covers(path) && t.scenario.meets(e, host) {
				return e
			}
		}
	}
	return nil
}

// choose returns the claim that becomes the route for a sample; its router is nil if there is none. The ingress has one
// route for all listeners. Each claim is safe by itself, since it keeps the access of its own entrypoint. broader is the
// sample of the enclosing place.
func (t *translation) choose(routers []*router, host, path, broader string) claim {
	all := t.claims(routers, host, path)
	claims := slices.DeleteFunc(slices.Clone(all), func(c claim) bool { return c.request != nil && c.request.upgraded })
	named := func(c claim) bool { return slices.Contains(c.rule.hosts, host) }
	begins := func(c claim) bool { return broader == "" || c.rule.match(host, broader) == no }
	above := cmp.Or(t.covering(host, path), new(entry))
	public := func(c claim) bool { return c.request != nil && !c.request.route.Private }
	slices.SortStableFunc(claims, func(a, b claim) int {
		return cmp.Or(first(named(a), named(b)), first(begins(a), begins(b)),
			first(a.router == above.router, b.router == above.router), first(a.listener.tls, b.listener.tls),
			first(a.err == nil, b.err == nil), first(public(a), public(b)))
	})
	if len(claims) == 0 {
		return claim{}
	}
	s := sample{routers, host, path}
	chosen := t.guard(claims[0], s)
	for _, c := range all {
		switch q := c.request; {
		case q == nil, q.upgraded:
		case chosen.request != nil && q.alike(chosen.request) && q.target() == chosen.request.target():
			c.honoured = true
			chosen.request.route.AllowHTTP = chosen.request.route.AllowHTTP ||
				!q.tls && (public(c) || !public(chosen)) && t.stricter(c, s, "http") == nil
		case begins(c) && named(c) == named(chosen) && c.report.Problem == "" && !t.isPlainTwin(c.router):
			c.report.Unused, c.report.Problem = true, fmt.Sprintf("on entrypoint %s it differs from router %s on %s, "+
				"and a route is the same on all entrypoints", c.entrypoint, chosen.name, chosen.entrypoint)
		}
	}
	return chosen
}

// serves reports whether an entry does with a sample what a claim does. e may be nil.
func (e *entry) serves(c claim, path string) bool {
	switch {
	case e == nil:
		return c.router == nil
	case e.request == nil || c.request == nil:
		return e.request == c.request
	case e.route.Host != c.request.host && slices.Contains(c.rule.likely, c.request.host):
		return false // the name needs a certificate
	}
	a, b := &e.request.route, &c.request.route
	return e.router == c.router && e.request.alike(c.request) && a.AllowHTTP == b.AllowHTTP && a.Private == b.Private &&
		a.Certificate == b.Certificate && targetOf(&e.route, path) == c.request.target()
}

var errSamePrefix = errors.New("a path with and without its final slash cannot have different routers")

// resolve adds the routes of a host. The ingress picks the most specific route, and Traefik the router with the highest
// priority. So each place gets a route if Traefik's choice there differs from what the broader routes do. plain
// are the host's routes without conditions, if they are known.
func (t *translation) resolve(host string, plain []*entry) {
	routers := slices.DeleteFunc(slices.Clone(t.routers), func(r *router) bool {
		return r.rule.match(host, "") == no || r.protocol != "http" && (r.err != nil || host == "")
	})
	var done []place
	for _, p := range placesOf(host, slices.Concat(routers, t.broaderRouters(host))) {
		broader := ""
		for _, o := range done {
			if !o.exact && strings.HasPrefix(p.path, o.path) {
				if broader = o.sample(); !strings.HasPrefix(p.path, join(o.path, "/")) && p.path != o.path {
					broader = o.sibling()
				}
			}
		}
		done = append(done, p)
		for _, e := range plain {
			if e.route.Path == p.path && e.route.Exact == p.exact {
				t.table[host] = append(t.table[host], e)
			}
		}
		t.resolvePlace(routers, p, broader)
	}
}

// broaderRouters returns those with routes for a host's wildcard or for all names. They may exclude the host.
func (t *translation) broaderRouters(host string) (routers []*router) {
	for _, h := range hostsFor(host)[1:] {
		for _, e := range t.table[h] {
			if e.router != nil && !slices.Contains(routers, e.router) {
				routers = append(routers, e.router)
			}
		}
	}
	return routers
}

func (t *translation) resolvePlace(routers []*router, p place, broader string) {
	e := &entry{claim: t.choose(routers, p.host, p.sample(), broader), above: t.covering(p.host, p.sample())}
	e.route = spec.IngressRoute{Host: p.host, Path: p.path, Exact: p.exact}
	needed := !e.above.serves(e.claim, p.sample())
	if e.request != nil {
		if e.route, e.err = e.request.routeAt(p); e.err != nil {
			e.request, e.route = nil, spec.IngressRoute{Host: p.host, Path: p.path, Exact: p.exact}
		}
	}
	if !p.exact && p.path != "/" { // PathPrefix(`/app`) also matches /apple
		c, above := t.choose(routers, p.host, p.sibling(), broader), t.covering(p.host, p.sibling())
		if !above.serves(c, p.sibling()) {
			if !e.serves(c, p.sibling()) {
				if c.request != nil { // the problem is that of a router which would be served
					e.router = c.router
				}
				e.claim = claim{router: cmp.Or(e.router, c.router), err: errSamePrefix}
				e.route = spec.IngressRoute{Host: p.host, Path: p.path}
			}
			needed, e.route.StringPrefix, e.above = true, true, cmp.Or(e.above, above)
		}
	}
	switch {
	case e.router == nil && p.exact && e.above != nil && e.above.router != nil &&
		slices.Contains(e.above.rule.paths, p.path+"/"):
		// PathPrefix(`/app/`) gets /app too.
	case p.host == "" && e.above == nil && e.router != nil && e.rule.match("", p.sample()) == maybe:
		// The rule may match anything, and there is no route to keep its requests from.
		e.noteShadowed(routers, p)
	case needed:
		t.table[p.host] = append(t.table[p.host], e)
	}
}

// resolveTCP refuses the TCP routers whose names have a route for HTTPS, which comes first in Traefik too.
func (t *translation) resolveTCP() {
	for _, r := range t.routers {
		for _, o := range t.routers {
			shares := slices.ContainsFunc(r.rule.hosts, func(h string) bool { return slices.Contains(o.rule.hosts, h) })
			if r.protocol == "tcp" && o.protocol == "http" && shares &&
				slices.ContainsFunc(o.listeners, func(l listener) bool { return l.tls }) {
				r.err = cmp.Or(r.err,
					fmt.Errorf("router %s has the same host name, and passthrough would take its requests", o.name))
			}
		}
	}
}
