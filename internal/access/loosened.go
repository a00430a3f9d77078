package access

import (
	"net/netip"
	"reflect"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A command that gives a protection a new value says so. When a member goes, nobody has chosen the declaration that
// takes the place of its own. So these functions also count the protections that admit further clients.

// PolicyLoosens returns the directions that a policy closes, unless next is the same policy.
func PolicyLoosens(was, next *spec.Policy) []string {
	same := *next
	same.Source = was.Source
	if reflect.DeepEqual(was, &same) {
		return nil
	}
	return was.Protections()
}

// ServiceLoosens returns the protections that next lacks or loosens.
func ServiceLoosens(was, next *spec.Service) []string {
	strict := *next
	if admitsMore(was.Sources, next.Sources) {
		strict.Sources = nil
	}
	if admitsMore(was.NodeAddrs, next.NodeAddrs) {
		strict.NodeAddrs = nil
	}
	return lost(was, &strict, spec.ServiceSettings)
}

// RouteLoosens returns the protections that next lacks or loosens, by the trust of a view.
func RouteLoosens(v *state.View, was, next *spec.IngressRoute) []string {
	strict := *next
	if admitsMore(was.Clients, next.Clients) {
		strict.Clients = nil
	}
	if len(spec.Lacking(next.Users, was.Users)) > 0 {
		strict.Users = nil
	}
	anyLogin := was.ForwardAuth.Service == state.ClosedService // a kept route of labels
	if was.ForwardAuth != next.ForwardAuth && !anyLogin {
		strict.ForwardAuth = spec.AuthService{}
	}
	return routeLoses(v, *was, strict)
}

// admitsMore reports whether an allowlist has addresses that another one lacks.
func admitsMore(was, next []netip.Prefix) bool {
	allowed := Set(was)
	return slices.ContainsFunc(next, func(p netip.Prefix) bool { return !allowed.ContainsPrefix(p) })
}
