package space

import (
	"slices"
	"strings"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// keepers are the kinds whose declarations protect something on other nodes. A network is none of them: each node
// isolates its workloads by its own definition.
var keepers = []keeper{
	protective[spec.Policy]{
		kind:    state.KindPolicy,
		source:  func(p *spec.Policy) *string { return &p.Source },
		title:   func(p *spec.Policy) string { return "policy " + p.FullName() },
		inForce: func(v *state.View, key string) *spec.Policy { return withKey(v.Policies, key) },
		lost:    func(_ *state.View, was, next *spec.Policy) []string { return access.PolicyLoosens(was, next) },
		copyOf:  copyPolicy,
	},
	protective[spec.Service]{
		kind:    state.KindService,
		source:  func(s *spec.Service) *string { return &s.Source },
		title:   func(s *spec.Service) string { return "service " + s.FullName() },
		inForce: serviceInForce,
		lost:    func(_ *state.View, was, next *spec.Service) []string { return access.ServiceLoosens(was, next) },
		copyOf:  copyService,
	},
	protective[spec.IngressRoute]{
		kind:    state.KindIngress,
		source:  func(r *spec.IngressRoute) *string { return &r.Source },
		title:   func(r *spec.IngressRoute) string { return "ingress " + r.Key() },
		inForce: func(v *state.View, key string) *spec.IngressRoute { return withKey(v.Ingress, key) },
		lost:    access.RouteLoosens,
		copyOf:  copyRoute,
	},
}

func withKey[T interface{ Key() string }](list []T, key string) (none T) {
	if i := slices.IndexFunc(list, func(x T) bool { return x.Key() == key }); i >= 0 {
		return list[i]
	}
	return none
}

func copyPolicy(_ *state.Snapshot, _ state.NodeID, p spec.Policy) *spec.Policy {
	if p.Source != spec.FromNodefile {
		return nil
	}
	return &p
}

func serviceInForce(v *state.View, key string) *spec.Service {
	if s := v.Service(key); s != nil {
		return &s.Service
	}
	return nil
}

// copyService keeps a restricted service. One from labels travels with its containers, and is kept only if another
// declaration is more open.
func copyService(sn *state.Snapshot, node state.NodeID, s spec.Service) *spec.Service {
	if s.Source == spec.FromNodefile && len(access.ServiceLoosens(&s, new(spec.Service))) > 0 {
		return &s
	}
	for rec, other := range state.Find[spec.Service](sn, state.ByKey(s.Key())) {
		if remains(sn, &rec, node) && len(access.ServiceLoosens(&s, other)) > 0 {
			return &s
		}
	}
	return nil
}

// copyRoute keeps a Nodefile's protected route, and any other whose requests a more open route would get.
func copyRoute(sn *state.Snapshot, node state.NodeID, r spec.IngressRoute) *spec.IngressRoute {
	switch {
	case guardsPath(&r):
		return &r
	case !uncovers(sn, node, &r):
		return nil
	case r.Source == spec.FromLabel:
		return withoutService(&r)
	}
	return &r
}

func guardsPath(r *spec.IngressRoute) bool {
	return r.Source == spec.FromNodefile && (r.Protected() || r.Private)
}

// uncovers reports whether a more open route would get requests of a route that ends with its node.
func uncovers(sn *state.Snapshot, node state.NodeID, r *spec.IngressRoute) bool {
	v := sn.View()
	if !r.Protected() && !v.Trust.Private(r) {
		return false
	}
	for rec, replica := range state.Find[spec.IngressRoute](sn, state.ByKey(r.Key())) {
		if remains(sn, &rec, node) && len(access.RouteLoosens(v, r, replica)) == 0 {
			return false
		}
	}
	_, parent, _ := strings.Cut(r.Host, ".")
	for rec, o := range state.All[spec.IngressRoute](sn) {
		if !remains(sn, &rec, node) && (rec.ID.Owner != node || !guardsPath(o)) {
			continue
		}
		sameHost := o.Host == r.Host
		widerHost := !sameHost && (o.Host == "" || o.Host == "*."+parent)
		follows := sameHost && o.Covers(r.Path) || widerHost && (o.Covers(r.Path) || r.Covers(o.Path))
		if follows && len(access.RouteLoosens(v, r, o)) > 0 {
			return true
		}
	}
	return false
}

// withoutService returns a route that has the requests and the protections of one from labels, and forwards nothing.
// As a cluster record, the route itself would reach backends and authentication services that labels must not.
func withoutService(r *spec.IngressRoute) *spec.IngressRoute {
	closed := r.Bare()
	closed.Service = state.ClosedService
	closed.StringPrefix = r.StringPrefix
	closed.Private = r.Private
	closed.Public = r.Public
	closed.Clients = r.Clients
	closed.Users = r.Users
	if r.Authenticated() {
		closed.ForwardAuth = spec.AuthService{Service: state.ClosedService, Path: "/"}
	}
	return &closed
}
