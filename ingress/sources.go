package ingress

import (
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Sources returns the `source` of a route's service; empty: it does not limit the route. A client must be in these
// prefixes, and in the route's own `client` too. In Kubernetes, loadBalancerSourceRanges do not apply to an Ingress.
func Sources(v *state.View, r *spec.IngressRoute) []netip.Prefix {
	if r.OnlyRedirects() || r.Source == spec.FromKubernetes || r.Source == spec.FromWebUI {
		return nil
	}
	s := v.Service(spec.KeyOf(r.Service))
	if s == nil {
		return nil
	}
	return s.Sources
}

// Intersect returns the addresses that are in both lists.
func Intersect(a, b []netip.Prefix) []netip.Prefix {
	var both netipx.IPSetBuilder
	both.AddSet(access.Set(a))
	both.Intersect(access.Set(b))
	set, _ := both.IPSet() // only invalid prefixes are errors
	return set.Prefixes()
}

// allowlist returns the addresses that pass both a route's clients and its sources. If neither is limited, it is
// empty and open is set.
func allowlist(clients, sources []netip.Prefix) (list []netip.Prefix, open bool) {
	if len(clients) > 0 && len(sources) > 0 {
		return Intersect(clients, sources), false
	}
	return slices.Concat(clients, sources), len(clients)+len(sources) == 0
}

// inSources reports whether the route's service takes a client.
func (r *route) inSources(client netip.Addr) bool {
	return len(r.sources) == 0 || within(r.sources, client.WithZone(""))
}

// whyNobody is the fault of a route with an empty allowlist.
func whyNobody(r *spec.IngressRoute) string {
	return "no address of the route's `client` is in the `source` of service " + r.Service
}
