package ingress

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// WebDAV names further resources in the headers Destination and If (RFC 4918 sections 10.3 and 10.4). They need the
// same translation as the request's own URL: Apache answers 502 to a destination with another scheme than its own.
// And a COPY or MOVE must not write where a PUT would be refused.

// refusedWebDAV translates these headers, or answers a request whose destination is out of its reach.
func (x *exchange) refusedWebDAV(t *table, w http.ResponseWriter, r *http.Request) bool {
	if _, rewrites := x.route.rewritten(); len(r.Header["If"]) > 0 && (rewrites || x.serviceHost() != x.asked) {
		for i, list := range r.Header["If"] {
			r.Header["If"][i] = x.conditionsToService(t, list)
		}
	}
	values := r.Header["Destination"]
	if len(values) == 0 || r.Method != "COPY" && r.Method != "MOVE" {
		return false
	}
	to, target, valid := x.resourceToService(t, values[0])
	why := ""
	switch {
	case !valid || len(values) > 1:
		x.status, why = http.StatusBadRequest, "the destination is not one valid URL without . or .. in its path"
	case target == nil: // the status for another server, RFC 4918 section 9.9.4
		x.status, why = http.StatusBadGateway, "the destination is not routed to the same service"
	case target.guardedFrom(x.route) && !target.protectedAs(x.route):
		x.status, why = http.StatusForbidden, "the destination has another protection: download and upload instead"
	default:
		values[0] = to
		return false
	}
	http.Error(w, why, x.status)
	return true
}

// resourceTag is a URL before a list of conditions. Lock tokens are inside the parentheses.
var resourceTag = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|\))\s*<[^>]*>`) })

func (x *exchange) conditionsToService(t *table, list string) string {
	return resourceTag().ReplaceAllStringFunc(list, func(tag string) string {
		before, resource, _ := strings.Cut(strings.TrimSuffix(tag, ">"), "<")
		if to, target, _ := x.resourceToService(t, resource); target != nil {
			return before + "<" + to + ">"
		}
		return tag
	})
}

// resourceToService returns a URL or path as the request's service knows it, and the route by which clients reach
// it there; nil: there is none.
func (x *exchange) resourceToService(t *table, resource string) (to string, target *route, valid bool) {
	u, err := url.Parse(resource)
	if err != nil {
		return "", nil, false
	}
	rooted := strings.HasPrefix(u.Path, "/")
	if strings.HasPrefix(resource, "//") || u.Host != "" && !rooted { // services disagree on where the path begins
		return "", nil, false
	}
	path, valid := cleanPath("/" + strings.TrimPrefix(u.Path+u.Opaque, "/"))
	if !valid {
		return "", nil, false
	}
	host, _ := hostOf(u.Host)
	ours := rooted && (u.Host == "" || host == x.host)
	if ours {
		target = x.routeOfService(t, path)
	}
	if target != nil {
		if _, valid := target.changePath(u, path); !valid {
			return "", nil, false
		}
	} else if path, ok := x.route.pathOfClient(path); ok {
		// Many services take the path for one of their own, whatever the host. Clients have it from their listings.
		target = x.routeOfService(t, path)
	}
	if !ours {
		return resource, target, true
	}
	if u.Host != "" {
		if u.Scheme, u.Host = "http", x.serviceHost(); x.route.BackendTLS {
			u.Scheme = "https"
		}
	}
	return u.String(), target, true
}

// routeOfService returns the route of a path on the request's host if it leads to the same service, or nil.
func (x *exchange) routeOfService(t *table, path string) *route {
	r := t.find(x.host, path)
	if r == nil || r.To() != x.route.To() {
		return nil
	}
	if evaded := t.evaded(r, x.host, path); evaded != nil {
		return evaded
	}
	return r
}

// serviceHost is the host that the service is asked for.
func (x *exchange) serviceHost() string {
	host := x.asked
	for _, h := range x.route.RequestHeaders {
		if strings.EqualFold(h.Name, "Host") && h.Value != "" {
			host = h.Value
		}
	}
	return host
}

// pathOfClient returns the path by which clients reach one of the service's. It is false if the route hides that.
func (r *route) pathOfClient(path string) (string, bool) {
	to, ok := r.rewritten()
	if len(r.Rewrites) > 0 { // they cannot be reversed
		return "", false
	}
	if !ok {
		return path, true
	}
	rest, ok := strings.CutPrefix(path, strings.TrimSuffix(to, "/"))
	return strings.TrimSuffix(r.Path, "/") + rest, ok && strings.HasPrefix(rest, "/")
}

// protectedAs reports whether two routes let the same clients in.
func (r *route) protectedAs(o *route) bool {
	return slices.Equal(r.Clients, o.Clients) && slices.Equal(r.Users, o.Users) && r.ForwardAuth == o.ForwardAuth &&
		r.Private == o.Private && slices.Equal(r.sources, o.sources)
}
