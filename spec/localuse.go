package spec

import (
	"net/netip"
	"strings"
)

// localDomains have no meaning on the internet: home.arpa (RFC 8375), localhost (RFC 6761), local and the private
// top-level domains of RFC 6762 appendix G, and the common default localdomain.
var localDomains = []string{"home.arpa", "localhost", "local", "intranet", "internal", "private", "corp", "home", "lan",
	"localdomain"}

// sharedSpace has the addresses of carrier-grade NAT and of VPNs such as Tailscale (RFC 6598).
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// IsPublicAddr reports whether the internet routes to an address.
func IsPublicAddr(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedSpace.Contains(a.Unmap())
}

// LocalUse reports whether the route's host name is a single label or a private address, or lies in a local-use domain
// such as home.arpa. In a closed cluster such a route is private, unless it is Public.
func (r *IngressRoute) LocalUse() bool {
	if a, err := netip.ParseAddr(r.Host); err == nil { // any client can write it into its Host header
		return !IsPublicAddr(a)
	}
	return r.Host != "" && !strings.Contains(r.Host, ".") || LocalUseDomain(r.Host) != "" || r.matchesLocalUse()
}

// LocalUseDomain returns the local-use domain that a name lies in, or "". Both are in the form of Name.Name.
func LocalUseDomain(name string) string {
	for _, domain := range localDomains {
		if rest, ok := strings.CutSuffix(name, domain); ok && (rest == "" || strings.HasSuffix(rest, ".")) {
			return domain
		}
	}
	return ""
}
