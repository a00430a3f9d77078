package ingress

import (
	"slices"
	"strings"
)

// An annotation that is not in the table is judged by parts of its name.

// controllers are the domains of the annotations of ingress controllers, without their subdomains.
var controllers = []string{"ingress.kubernetes.io", "nginx.org", "nginx.com", "haproxy.org", "haproxy.com",
	"haproxy-ingress.github.io", "konghq.com", "projectcontour.io", "ingress.cilium.io", "apisix.apache.org",
	"ingress.pomerium.io", "getambassador.io", "traefik.io", "zalando.org", "cloud.google.com", "networking.gke.io"}

// protections are parts of the names of annotations that keep some clients out, or may.
var protections = []string{"auth", "allow", "deny", "block", "whitelist", "blacklist", "source-range", "cidr", "snippet",
	"middleware", "plugin", "modsecurity", "owasp", "waf", "protect", "limit", "satisfy", "jwt", "oidc", "polic", "filter",
	"client-ca", "verify", "tls.options", "entrypoints", "backend-config", "security-group", "scheme", "canary"}

func isOfController(key string) bool {
	domain, _, _ := strings.Cut(key, "/")
	return slices.ContainsFunc(controllers, func(c string) bool { return domain == c || strings.HasSuffix(domain, "."+c) })
}

func soundsProtective(key string) bool {
	_, name, _ := strings.Cut(strings.ToLower(key), "/")
	if strings.HasPrefix(name, "cors-") { // without CORS headers, browsers allow less
		return false
	}
	return slices.ContainsFunc(protections, func(part string) bool { return strings.Contains(name, part) })
}
