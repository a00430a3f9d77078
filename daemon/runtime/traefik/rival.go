package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/internal/access"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A route can get requests that Traefik would give to another router, its rival:
//
//   - The ingress serves each route over HTTPS, and one without a host name over HTTP too.
//   - Traefik leaves equal priorities to chance.
//   - Traefik may not have the router at all, see doubts.
//
// A route must have the logins and allowlists of all its rivals.

// sample is a request with the routers that may match it, in the order of byPriority.
type sample struct {
	routers    []*router
	host, path string
}

// guard returns the chosen claim if that is safe, else a rival that is safe and no more open, else a closed claim.
func (t *translation) guard(chosen claim, s sample) claim {
	rivals, err := t.bypassed(chosen, s)
	if err == nil {
		return chosen
	}
	if chosen.report.Problem == "" && !t.isPlainTwin(chosen.router) {
		chosen.report.Problem = err.Error()
		chosen.report.Unused = true
	}
	for _, c := range rivals {
		if c.request == nil || c.request.upgraded || !access.AdmitsNoMore(&c.request.route, &chosen.request.route) ||
			chosen.request.route.Private && !c.request.route.Private {
			continue
		}
		if _, unsafe := t.bypassed(c, s); unsafe != nil {
			continue
		}
		return c
	}
	return claim{router: chosen.router, listener: chosen.listener, err: err}
}

// bypassed returns the rivals whose protection a claim lacks, and an error if its route would be unsafe.
func (t *translation) bypassed(c claim, s sample) (rivals []claim, err error) {
	if c.request == nil || c.request.answered() || c.protocol != "http" {
		return nil, nil
	}
	route := &c.request.route
	rivals = t.stricter(c, s, "https")
	forAllNames := !slices.Contains(c.rule.hosts, s.host) || c.rule.match("", s.path) != no
	if route.AllowHTTP || forAllNames && len(route.Users) == 0 && !route.Authenticated() {
		rivals = append(rivals, t.stricter(c, s, "http")...)
	}
	if len(rivals) == 0 {
		return nil, t.checkHostOptions(c, s.host)
	}
	rival := rivals[0]
	why := "a route is the same for HTTP and HTTPS: give both routers the same middlewares"
	switch {
	case c.isIgnorable():
		why = "Traefik may ignore this one for an invalid label in container " + word.List(c.invalid, 3) + ": correct it"
	case c.listener.tls != rival.listener.tls:
	case c.listener == rival.listener && c.priority == rival.priority:
		why = "has the same priority: change one"
	default:
		why = "this one may not be meant for HTTPS: add its label tls=true, or name its entrypoints"
	}
	return rivals, fmt.Errorf("router %s on %s may protect the same requests, and %s", rival.name, rival.entrypoint, why)
}

// stricter returns the rivals for one scheme that may reject a request which a claim admits. A client of Traefik can
// choose its entrypoint, so a claim that is sure to be on one for the scheme has rivals only there.
func (t *translation) stricter(c claim, s sample, scheme string) (rivals []claim) {
	listeners := t.listenersOf(s.routers, scheme)
	if slices.Contains(listeners, c.listener) && !c.isIgnorable() && (!c.listener.tls || !t.looksPlain(c.router)) {
		listeners = []listener{c.listener}
	}
	for _, l := range listeners {
		for _, r := range contenders(s, l) {
			if r == c.router && l == c.listener {
				continue
			}
			rival := claim{router: r, listener: l}
			rival.request, rival.err = t.outcome(r, l, s.host, s.path)
			if rival.request == nil && t.mayProtectMore(rival, c) ||
				rival.request != nil && !access.AdmitsNoMore(&c.request.route, &rival.request.route) {
				rivals = append(rivals, rival)
			}
		}
	}
	return rivals
}

// listenersOf returns the listeners of routers to which clients send requests with a scheme.
func (t *translation) listenersOf(routers []*router, scheme string) (all []listener) {
	for _, r := range routers {
		for _, l := range r.listeners {
			m := t.mapping.Find(spec.TraefikEntrypoint, l.entrypoint)
			usual := m == nil || !m.Redirect && m.Settings.AllowHTTP != l.tls
			if usual && l.tls == (scheme == "https") && !slices.Contains(all, l) {
				all = append(all, l)
			}
		}
	}
	return all
}

// contenders returns the routers that Traefik may choose on a listener. One is out if another has a higher priority, and
// exists whenever it does.
func contenders(s sample, l listener) (all []*router) {
	var sure []*router
	for _, r := range s.routers {
		beats := func(o *router) bool { return o.priority > r.priority && isSubset(o.doubts(l), r.doubts(l)) }
		if r.protocol != "http" || !slices.Contains(r.listeners, l) || slices.ContainsFunc(sure, beats) {
			continue
		}
		v := r.rule.match(s.host, s.path)
		if v == no {
			continue
		}
		all = append(all, r)
		if v == yes && r.err == nil {
			sure = append(sure, r)
		}
	}
	return all
}

// doubts names the reasons for which Traefik may not have a router on a listener. Routers with the same reason are
// absent together. Without a label for TLS it depends on the entrypoint's http.tls, which a mapping does not have.
func (r *router) doubts(l listener) []string {
	all := slices.Clone(r.invalid)
	if r.fragile {
		all = append(all, "router "+r.name)
	}
	if l.tls && !r.tls {
		all = append(all, "option http.tls")
	}
	return all
}

func isSubset(part, all []string) bool {
	return !slices.ContainsFunc(part, func(item string) bool { return !slices.Contains(all, item) })
}

// mayProtectMore reports whether a rival that is not served may have a protection that a claim lacks.
func (t *translation) mayProtectMore(rival, c claim) bool {
	if errors.Is(rival.err, errLoginHeader) { // it may reject every password
		return true
	}
	if rival.entrypoint != c.entrypoint {
		m := t.mapping.Find(spec.TraefikEntrypoint, rival.entrypoint)
		if m == nil || t.checkMapped(c, m) != nil {
			return true
		}
	}
	own := list(c.options["middlewares"])
	isOwn := func(name string) bool { return slices.Contains(own, name) }
	names := slices.DeleteFunc(list(rival.options["middlewares"]), isOwn)
	for i := 0; i < len(names) && i < maxMiddlewares; i++ {
		if m := t.mapping.Find(spec.TraefikMiddleware, names[i]); m != nil {
			if t.checkMapped(c, m) != nil {
				return true
			}
			continue
		}
		obj := t.find("http", middlewares, names[i])
		if obj == nil {
			return true
		}
		kind, o, err := typed(obj)
		if err != nil || !slices.Contains(admittingTypes, kind) {
			return true
		}
		names = append(names, list(o["middlewares"])...)
	}
	return len(names) > maxMiddlewares
}

// admittingTypes are the types of middlewares that check neither a login nor an address themselves.
var admittingTypes = []string{"addprefix", "buffering", "chain", "circuitbreaker", "compress", "contenttype",
	"errors", "grpcweb", "headers", "inflightreq", "ratelimit", "redirectregex", "redirectscheme", "replacepath",
	"replacepathregex", "retry", "stripprefix", "stripprefixregex"}

// checkMapped returns an error unless a claim has all the protection of a mapping.
func (t *translation) checkMapped(c claim, m *spec.TraefikMapping) error {
	q := &request{translation: t, router: c.router, tls: true, path: "/", asked: "/"}
	if err := q.mapped(m); err != nil {
		return err
	}
	if !access.AdmitsNoMore(&c.request.route, &q.route) {
		return errOtherOptions
	}
	return nil
}

var errOtherOptions = errors.New("the router lacks their protection: give all routers of the host the same tls.options")

// checkHostOptions returns an error if a claim lacks the protection of TLS options that its host may have. Traefik
// picks them in the handshake, by the routers that name the host. It takes the default ones if those disagree.
func (t *translation) checkHostOptions(c claim, host string) error {
	listeners := t.listenersOf(t.routers, "https")
	isOwn := slices.Contains(listeners, c.listener)
	if isOwn && !c.isIgnorable() && !t.looksPlain(c.router) {
		listeners = nil
	}
	if c.listener.tls {
		listeners = append(listeners, c.listener)
	}
	var names []string
	for _, r := range t.routers {
		hasHost := slices.Contains(r.rule.hosts, host) ||
			strings.Contains(r.options["rule"], "*.") && host != "" && r.rule.match(host, "") != no
		if hasHost && slices.ContainsFunc(r.listeners, func(l listener) bool { return slices.Contains(listeners, l) }) {
			names = append(names, r.tlsOptions())
		}
	}
	// The matcher HostHeader selects no options.
	namesHost := slices.Contains(c.rule.hosts, host) && !strings.Contains(strings.ToLower(c.options["rule"]), "hostheader")
	if isOwn && namesHost && len(c.doubts(c.listener)) == 0 {
		if len(unique(names)) == 1 {
			return nil
		}
		names = nil
	}
	for _, name := range unique(append(names, defaultOptions)) {
		m, err := t.findTLSOptions(name)
		if err != nil {
			return err
		}
		if err := t.checkMapped(c, m); err != nil {
			return fmt.Errorf("tls.options %s may apply to its host over HTTPS: %w", word.Shown(name), err)
		}
	}
	return nil
}

// isPlainTwin reports whether a router only redirects to HTTPS, where another one has its rule.
func (t *translation) isPlainTwin(r *router) bool {
	twin := func(o *router) bool { return o.tls && o.options["rule"] == r.options["rule"] }
	return slices.ContainsFunc(t.routers, twin) && t.looksPlain(r)
}

// looksPlain reports whether a router has no label for TLS, and redirects to HTTPS. Without the entrypoint's http.tls,
// Traefik lets none of its requests reach a backend.
func (t *translation) looksPlain(r *router) bool {
	if r.tls {
		return false
	}
	q := &request{translation: t, router: r, host: cmp.Or(r.rule.hosts...), path: "/", asked: "/"}
	return q.chain(list(r.options["middlewares"])) == nil && q.upgraded
}

// noteShadowed reports the routers for all names that get no route at a place, since the entry's rule may match there.
func (e *entry) noteShadowed(routers []*router, p place) {
	for _, r := range routers {
		if r.err == nil && r.responds && r.report.Problem == "" && r.rule.match("", p.sample()) == yes {
			r.report.Problem = fmt.Sprintf("router %s, which is not served, may take its requests", e.name)
			r.report.Unused = true
		}
	}
}
