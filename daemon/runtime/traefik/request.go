package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"nodenet/ingress"
	"nodenet/spec"
)

// marker stands for the part of a sample's path that no label names.
const marker = "~0/~1"

// request is a sample on its way through a router. Middlewares change its path as they would in Traefik, and collect
// the settings that have their other effects.
type request struct {
	*translation
	router      *router
	tls         bool
	host, asked string // asked is the path that the client sent
	depth       int    // of chains

	path     string            // that the service gets
	prefix   string            // what stripprefix has removed
	upgraded bool              // it is redirected to the same URL with HTTPS
	location string            // it is redirected there
	route    spec.IngressRoute // without host and path
	homes    []*Container      // that get the labels of the route
}

func (q *request) answered() bool { return q.upgraded || q.location != "" }

// onlyRedirects reports whether the route needs no service.
func (q *request) onlyRedirects() bool {
	return q.location != "" || len(q.route.RedirectRules) > 0 && q.router.options["service"] == "noop@internal"
}

// target is where the request ends: a path of the service, or a redirect's location.
func (q *request) target() string { return cmp.Or(q.location, q.path) }

// mapped applies the operator's settings for a name. m may be nil.
func (q *request) mapped(m *spec.TraefikMapping) error {
	if m == nil {
		return nil
	}
	if q.upgraded = q.upgraded || m.Redirect && !q.tls; q.upgraded {
		return nil
	}
	s := m.Settings
	s.Redirect, s.RedirectStatus, s.StripPrefix, s.ReplacePrefix = "", 0, false, ""
	if err := q.addCORS(s.CORS); err != nil {
		return err
	}
	s.CORS = spec.CORS{}
	for _, d := range spec.Print(&s, spec.IngressSettings) {
		if err := q.set(d.Name, d.Args...); err != nil {
			return err
		}
	}
	// These three replace the route's path, which is the longest one of the rule.
	from := ""
	for _, p := range q.router.rule.paths {
		if p = strings.TrimSuffix(p, "/"); len(p) > len(from) && strings.HasPrefix(q.path, p) {
			from = p
		}
	}
	switch s, rest := &m.Settings, q.path[len(from):]; {
	case len(q.route.Rewrites) > len(s.Rewrites) && (s.Redirect != "" || s.StripPrefix || s.ReplacePrefix != ""):
		return errors.New("it is not supported after a rewrite with a regular expression")
	case s.Redirect != "":
		q.location, q.route.RedirectStatus = join(s.Redirect, rest), s.RedirectStatus
	case s.StripPrefix:
		q.path, q.prefix = join("/", rest), from
	case s.ReplacePrefix != "":
		q.path = join(s.ReplacePrefix, rest)
	}
	return q.carried(m)
}

// join appends the rest of a path, as the ingress does.
func join(to, rest string) string {
	if strings.HasPrefix(rest, "/") {
		to = strings.TrimSuffix(to, "/")
	}
	return to + rest
}

// set adds a directive to the route. In Traefik a request must pass each middleware, so a second restriction must not
// widen or replace the first.
func (q *request) set(name string, args ...string) error {
	s := &spec.IngressSettings[slices.IndexFunc(spec.IngressSettings,
		func(s spec.Setting[spec.IngressRoute]) bool { return s.Name == name })]
	if least, _ := s.Arity(); len(args) < least {
		return fmt.Errorf("%s: no value", name)
	}
	was, r := q.route, &q.route
	switch name {
	case "client":
		r.Clients = nil
	case "user":
		r.Users = nil
	case "private":
		r.Public = false
	}
	if err := s.Set(r, args); err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	switch name {
	case "client":
		if len(was.Clients) > 0 {
			r.Clients = ingress.Intersect(was.Clients, r.Clients)
		}
		if len(r.Clients) == 0 {
			return errors.New("no client is in all of the router's allowlists")
		}
	case "user", "forward_auth", "rate_limit":
		changed := func(h spec.Header) bool { return strings.EqualFold(h.Name, "Authorization") }
		if name != "rate_limit" && slices.ContainsFunc(was.RequestHeaders, changed) {
			return errLoginHeader
		}
		if before := s.Lines(&was); before != nil && !reflect.DeepEqual(before, s.Lines(r)) {
			return fmt.Errorf("the router has %s already, and a route has it once", name)
		}
	case "max_upload":
		r.MaxUploadMB = min(r.MaxUploadMB, cmp.Or(was.MaxUploadMB, r.MaxUploadMB))
	case "response_header": // a response passes the middlewares in reverse, so the first one prevails
		if slices.ContainsFunc(was.ResponseHeaders, func(h spec.Header) bool { return strings.EqualFold(h.Name, args[0]) }) {
			r.ResponseHeaders = was.ResponseHeaders
		}
	}
	return nil
}

var errLoginHeader = errors.New("a login is not supported after a middleware that changes or removes the header " +
	"Authorization")

var errPathLost = errors.New("it replaces all of a path below a prefix, and a route keeps the rest of the path")

// routeAt returns the route that does with all requests of a place what the router did with its sample.
func (q *request) routeAt(p place) (spec.IngressRoute, error) {
	r := q.route
	r.Host, r.Path, r.Exact, r.Source = p.host, p.path, p.exact, spec.FromLabel
	to, ok := q.target(), true
	if !p.exact {
		to, ok = strings.CutSuffix(to, "/"+marker)
	}
	if !ok || strings.Contains(to, marker) {
		return r, errPathLost
	}
	switch to = cmp.Or(to, "/"); {
	case q.location != "":
		r.Redirect = to
	case q.path == q.asked:
	case to == "/" && q.prefix == p.path:
		r.StripPrefix = true
	default:
		r.ReplacePrefix = to
		if q.prefix != "" {
			r.RequestHeaders = slices.Concat([]spec.Header{{Name: "X-Forwarded-Prefix", Value: q.prefix}}, r.RequestHeaders)
		}
	}
	return r, r.Validate()
}

// targetOf returns where a route sends a path that it covers.
func targetOf(r *spec.IngressRoute, path string) string {
	to := cmp.Or(r.Redirect, r.ReplacePrefix)
	switch {
	case r.StripPrefix:
		to = "/"
	case to == "":
		return path
	}
	if r.Exact {
		return to
	}
	return join(to, strings.TrimPrefix(path, strings.TrimSuffix(r.Path, "/")))
}

// alike reports whether two routers treat their samples alike, apart from the path and from what their listeners add.
func (q *request) alike(o *request) bool {
	a, b := q.route, o.route
	b.Public, b.Private, b.AllowHTTP = a.Public, a.Private, a.AllowHTTP
	b.Certificate, b.CertificateKey = a.Certificate, a.CertificateKey
	b.RedirectAsHTTP = a.RedirectAsHTTP
	return q.prefix == o.prefix && (q.location == "") == (o.location == "") && reflect.DeepEqual(a, b)
}
