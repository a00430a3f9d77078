package ingress

import (
	"crypto/sha256"
	"net/http"
	"net/netip"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"nodenet/internal/access"
	"nodenet/spec"
)

// refused answers a request that its route does not take, and reports whether it did.
func (x *exchange) refused(t *table, w http.ResponseWriter, r *http.Request) bool {
	limit := int64(x.route.MaxUploadMB) << 20
	switch {
	case !x.admitted() || x.relaysOutsider(r) || t.evaded(x.route, x.host, x.path) != nil ||
		t.evadedByEscape(x.route, x.host, r.URL) != nil:
		x.status = http.StatusForbidden
		if x.route.Private && x.opt.Refused != nil {
			x.opt.Refused(x.caller.addr)
		}
	case x.route.PassThrough: // on a connection for another name: the client opens a new one (RFC 9110 section 15.5.20)
		x.status = http.StatusMisdirectedRequest
	case x.tooFast(w):
		x.status = http.StatusTooManyRequests
	case limit > 0 && r.ContentLength > limit:
		x.status = http.StatusRequestEntityTooLarge
	case len(x.route.Users) > 0:
		x.status = x.logins.check(r, x.route.Users)
	}
	switch x.status {
	case http.StatusOK:
		if limit > 0 {
			r.Body = http.MaxBytesReader(w, r.Body, limit)
		}
		return false
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="`+x.host+`", charset="UTF-8"`)
	}
	http.Error(w, http.StatusText(x.status), x.status)
	return true
}

// relaysOutsider reports whether any proxy, even if it is no trusted_proxy, asks a private route for an untrusted
// client. The header can be forged, but here it only takes access away.
func (x *exchange) relaysOutsider(r *http.Request) bool {
	if !x.route.Private {
		return false
	}
	for hop := range strings.SplitSeq(strings.Join(r.Header["X-Forwarded-For"], ","), ",") {
		if hop = strings.TrimSpace(hop); hop == "" {
			continue
		}
		if a := parseHop(hop); !x.route.trusted.Contains(a) && !x.route.devices.Contains(a) && !within(x.opt.TrustedProxies, a) {
			return true
		}
	}
	return false
}

// evaded returns a protected route that a request has missed only by the spelling of its path, or because that route
// is absent. It is nil if there is none.
func (t *table) evaded(found *route, host, path string) *route {
	if absent := found.absentFor(host, path); absent != nil {
		return absent
	}
	var loose string
	passed := false // found has conditions that the path meets only by its spelling
	for _, routes := range t.routesOf(host) {
		for _, r := range routes {
			if r == found && len(r.MatchPath) == 0 {
				return nil
			}
			passed = passed || r == found
			guarded := r != found && r.guardedFrom(found)
			if !guarded && !passed {
				continue
			}
			if loose == "" {
				loose = loosely(path)
			}
			switch {
			case !r.coversLoosely(host, loose):
			case guarded:
				return r
			default:
				return nil
			}
		}
	}
	return nil
}

// coversLoosely reports whether the route would get a request with some spelling of a path. See loosely.
func (r *route) coversLoosely(host, loose string) bool {
	rest, ok := strings.CutPrefix(loose, r.loose)
	covers := ok && (rest == "" || !r.Exact) || r.StringPrefix && strings.HasPrefix(loose, strings.TrimSuffix(r.loose, "/"))
	return covers && (r.regexps == nil || r.regexps.matchLoosely(host, loose))
}

// loosely returns a path without the differences that some backends ignore: capitals, backslashes, parameters
// of segments and the last slash. The result ends with a slash.
func loosely(p string) string {
	segments := strings.FieldsFunc(strings.ToLower(p), func(c rune) bool { return c == '/' || c == '\\' })
	for i := range segments {
		segments[i], _, _ = strings.Cut(segments[i], ";")
	}
	return strings.TrimSuffix(path.Clean("/"+strings.Join(segments, "/")), "/") + "/"
}

// allows reports whether a client may use the route.
func (r *route) allows(client netip.Addr) bool {
	if !r.inSources(client) {
		return false
	}
	if r.devices.Contains(client) && !r.trusted.Contains(client) {
		return r.allowsDevice(client)
	}
	if r.Private && !r.trusted.Contains(client.WithZone("")) {
		return false
	}
	return len(r.Clients) == 0 || within(r.Clients, client)
}

// refusesMasqueraded reports whether the route is closed to a connection, because that is from a container that has the
// address of its node. The connection may be nil.
func (r *route) refusesMasqueraded(c *client) bool {
	return r.Private && c != nil && c.masqueraded() && !access.JudgeMasqueraded(access.PrivateRoutes).Allowed
}

// guardedFrom reports whether a route may refuse clients of another one.
func (r *route) guardedFrom(o *route) bool {
	return r.Protected() || r.Private && !o.Private || len(r.sources) > 0 && !slices.Equal(r.sources, o.sources)
}

// Admitting returns the routes of a plan that accept a client's address.
func (p *Plan) Admitting(client netip.Addr) (routes []*spec.IngressRoute) {
	trusted := access.Set(p.Trusted)
	for _, r := range p.Routes {
		judge := route{IngressRoute: r.IngressRoute, sources: r.Sources, trusted: trusted, devices: p.Devices}
		if judge.allows(client) {
			routes = append(routes, r.IngressRoute)
		}
	}
	return routes
}

// logins remembers passwords that were right: checking one costs as much time as
// makes guessing hopeless. The zero value is ready for use.
type logins struct {
	mu      sync.Mutex   // held while a password is checked, so that guessing takes one core at most
	waiting atomic.Int32 // for mu
	right   sync.Map     // of hashes
}

// mostLogins is how many passwords may wait for their check.
const mostLogins = 64

// check returns the status that a request's password deserves.
func (l *logins) check(r *http.Request, users []string) int {
	name, password, ok := r.BasicAuth()
	i := slices.IndexFunc(users, func(u string) bool { return strings.HasPrefix(u, name+":") })
	if !ok || name == "" || i < 0 {
		return http.StatusUnauthorized
	}
	key := sha256.Sum256([]byte(users[i] + " " + password))
	if _, known := l.right.Load(key); known {
		return http.StatusOK
	}
	defer l.waiting.Add(-1)
	if l.waiting.Add(1) > mostLogins {
		return http.StatusTooManyRequests
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, known := l.right.Load(key) // a browser sends many requests at once
	if !known && !passwordMatches(users[i][len(name)+1:], password) {
		return http.StatusUnauthorized
	}
	l.right.Store(key, true)
	return http.StatusOK
}
