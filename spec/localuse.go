package spec

import "strings"

// localDomains have no meaning on the internet: home.arpa (RFC 8375), localhost (RFC 6761), local and the private
// top-level domains of RFC 6762 appendix G, and the common default localdomain.
var localDomains = []string{"home.arpa", "localhost", "local", "intranet", "internal", "private", "corp", "home", "lan",
	"localdomain"}

// LocalUse reports whether the route's host name is a single label, or lies in a local-use domain such as home.arpa.
// In a closed cluster such a route is private, unless it is Public.
func (r *IngressRoute) LocalUse() bool {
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
