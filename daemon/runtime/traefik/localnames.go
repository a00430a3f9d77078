package traefik

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

// sharedSpace has the addresses of carrier-grade NAT and of VPNs such as Tailscale (RFC 6598).
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// IsPublicAddr reports whether the internet routes to an address.
func IsPublicAddr(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedSpace.Contains(a.Unmap())
}

// isLocal reports whether nothing in a route's host says that it is meant for the internet. A route without a host
// serves all local-use names and addresses too.
func isLocal(host string) bool {
	if a, err := netip.ParseAddr(host); err == nil {
		return !IsPublicAddr(a)
	}
	return host == "" || (&spec.IngressRoute{Host: host}).LocalUse()
}

// isLocal also knows the domain of a name that a pattern matches.
func (q *request) isLocal() bool {
	public := func(a assumption) bool { return a.matches && a.ofHost && a.isPublic() }
	return isLocal(q.host) && (q.host != "" || !q.scenario.active || !slices.ContainsFunc(q.scenario.assumed, public))
}

// isPublic reports whether a pattern for hosts names public domains only.
func (p *pattern) isPublic() bool {
	hosts := p.hosts()
	return len(hosts) > 0 && !slices.ContainsFunc(hosts, isLocal)
}

func matchesPublicName(m spec.Match) bool {
	p, err := newPattern(m.Regexp, true)
	return err == nil && !m.Not && p.isPublic()
}

// WarnOfLocalNames sets the Warning of the routers whose routes are public only because the mapping has no local_names.
// NAT may have protected them in Traefik, but a public route is served by every node.
func WarnOfLocalNames(mapping *spec.TraefikLabels, list []api.TraefikRouter) {
	if mapping.LocalNames != "" {
		return
	}
	for i := range list {
		var keys []string
		for _, route := range list[i].Routes {
			if route.Public && isLocal(route.Host) && !slices.ContainsFunc(route.MatchHost, matchesPublicName) {
				keys = append(keys, route.Key())
			}
		}
		if keys != nil {
			list[i].Warning = "open to the internet without a public host name: " + word.List(keys, 3)
			list[i].Fix = "add `local_names private` to traefik_labels, or `local_names public` if that is intended"
		}
	}
}
