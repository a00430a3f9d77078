package access

import (
	"net/netip"
	"reflect"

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
	if !ListsNoMore(next.Sources, was.Sources) {
		strict.Sources = nil
	}
	if !ListsNoMore(next.NodeAddrs, was.NodeAddrs) {
		strict.NodeAddrs = nil
	}
	return lost(was, &strict, spec.ServiceSettings)
}

// RouteLoosens returns the protections that next lacks or loosens, by the trust of a view.
func RouteLoosens(v *state.View, was, next *spec.IngressRoute) []string {
	strict := *next
	if !ListsNoMore(next.Clients, was.Clients) {
		strict.Clients = nil
	}
	if !hasNoFurtherUsers(next, was) {
		strict.Users = nil
	}
	if !hasSameLogin(next, was) {
		strict.ForwardAuth = spec.AuthService{}
	}
	return routeLoses(v, *was, strict)
}

// ListsNoMore reports whether an allowlist refuses all that another one does. An empty one refuses nobody.
func ListsNoMore(list, other []netip.Prefix) bool {
	return len(other) == 0 || len(list) > 0 && len(Set(list, other...).Prefixes()) == 0
}

// hasNoFurtherUsers reports whether the basic auth of a route rejects all that another's does.
func hasNoFurtherUsers(r, other *spec.IngressRoute) bool {
	return len(other.Users) == 0 || len(r.Users) > 0 && len(spec.Lacking(r.Users, other.Users)) == 0
}

// hasSameLogin reports whether a route asks the forward_auth of another one, if that has any.
func hasSameLogin(r, other *spec.IngressRoute) bool {
	anyLogin := other.ForwardAuth.Service == state.ClosedService // a kept route of labels
	return !other.Authenticated() || r.ForwardAuth == other.ForwardAuth || anyLogin && r.Authenticated()
}

// AdmitsNoMore reports whether the logins and the allowlist of a route reject all that those of another one do.
func AdmitsNoMore(r, other *spec.IngressRoute) bool {
	return hasNoFurtherUsers(r, other) && ListsNoMore(r.Clients, other.Clients) && hasSameLogin(r, other)
}

// Weakens reports whether a route admits clients that another one refuses.
func Weakens(v *state.View, r, other *spec.IngressRoute) bool {
	return !AdmitsNoMore(r, other) || v.Trust.Private(other) && !v.Trust.Private(r)
}
