package ingress

import (
	"maps"
	"net/http"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A backend believes the headers of auth_header, and cannot tell by which route a request came. So no route to it
// passes them on from a client.

// credentials are checked by the backend itself. Clients of an open route need them, and gain nothing by a forged one.
var credentials = []string{"Authorization", "Cookie"}

// recipient is one way to identify what gets a route's requests. It has one of its fields.
type recipient struct {
	service  string
	addr     netip.Addr
	workload string // which may have an address on each of its networks
}

// recipientsOf lists a service and its backends, ready or not.
func recipientsOf(v *state.View, service string) []recipient {
	list := []recipient{{service: service}}
	s := v.Service(spec.KeyOf(service))
	if s == nil {
		return list
	}
	for i := range s.Backends {
		b := &s.Backends[i]
		list = append(list, recipient{addr: b.Addr})
		if e := workloadOf(v, b); e != nil {
			list = append(list, recipient{workload: state.EndpointKey(e.Owner, spec.AttachmentID(e.ID))})
		}
	}
	return list
}

// workloadOf returns the endpoint of a backend, also of one that is given by its address, or nil.
func workloadOf(v *state.View, b *state.BackendOf) *state.EndpointView {
	if b.Endpoint == "" {
		return v.WorkloadAt(b.Addr)
	}
	return v.Endpoint(b.Node, b.Endpoint)
}

// shareVouched adds to each route's Vouched those of the routes with the same service, or a common backend.
func shareVouched(v *state.View, routes []Route) {
	vouched := map[recipient][]string{}
	for _, r := range routes {
		if len(r.Vouched) == 0 {
			continue
		}
		for _, to := range recipientsOf(v, r.Service) {
			vouched[to] = withHeaders(vouched[to], r.Vouched)
		}
	}
	if len(vouched) == 0 {
		return
	}
	byService := map[string][]string{}
	for i := range routes {
		r := &routes[i]
		names, done := byService[r.Service]
		if !done {
			for _, to := range recipientsOf(v, r.Service) {
				names = withHeaders(names, vouched[to])
			}
			byService[r.Service] = names
		}
		r.Vouched = names
	}
}

// withHeaders adds the names that a list lacks, except credentials.
func withHeaders(list, names []string) []string {
	for _, name := range names {
		if !hasHeader(list, name) && !hasHeader(credentials, name) {
			list = append(list, name)
		}
	}
	return list
}

// reservedHeaders returns the headers that clients of a route cannot set, beside those of isForwarding.
func reservedHeaders(r Route) []string {
	names := slices.Concat(r.Vouched, r.AuthHeaders)
	for _, h := range r.RequestHeaders {
		names = append(names, h.Name)
	}
	return names
}

// dropReserved removes from a client's headers or trailers what only the ingress may tell a backend.
func (r *route) dropReserved(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return isForwarding(name) || hasHeader(r.reserved, name) })
}

// reservesMore reports whether a route removes a header that another one passes on.
func (r *route) reservesMore(o *route) bool {
	return slices.ContainsFunc(r.reserved, func(name string) bool { return !hasHeader(o.reserved, name) })
}

func hasHeader(names []string, name string) bool {
	return slices.ContainsFunc(names, func(other string) bool { return sameHeader(name, other) })
}

// sameHeader reports whether a backend may take two names for one. CGI turns hyphens into underscores (RFC 3875
// section 4.1.18), PHP dots too, and some servers all punctuation.
func sameHeader(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range len(a) {
		if foldHeader(a[i]) != foldHeader(b[i]) {
			return false
		}
	}
	return true
}

func foldHeader(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		return c
	}
	return '-'
}
