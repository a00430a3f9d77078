package traefik

import (
	"net/netip"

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

// WarnOfLocalNames sets the Warning of the routers whose routes are public only because the mapping has no local_names.
// NAT may have protected them in Traefik, but a public route is served by every node.
func WarnOfLocalNames(mapping *spec.TraefikLabels, list []api.TraefikRouter) {
	if mapping.LocalNames != "" {
		return
	}
	for i := range list {
		var keys []string
		for _, route := range list[i].Routes {
			if route.Public && isLocal(route.Host) {
				keys = append(keys, route.Key())
			}
		}
		if keys != nil {
			list[i].Warning = "open to the internet without a public host name: " + word.List(keys, 3)
			list[i].Fix = "add `local_names private` to traefik_labels, or `local_names public` if that is intended"
		}
	}
}
