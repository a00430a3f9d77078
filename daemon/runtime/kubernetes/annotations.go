package kubernetes

import (
	"maps"
	"slices"
	"strings"
)

const nginx = "nginx.ingress.kubernetes.io/"

// The annotations that are supported.
const (
	annotationClass     = "kubernetes.io/ingress.class"
	annotationAllowHTTP = "kubernetes.io/ingress.allow-http"
	annotationRewrite   = nginx + "rewrite-target"
	annotationRegexp    = nginx + "use-regex"
	annotationRedirect  = nginx + "ssl-redirect"
	annotationForceTLS  = nginx + "force-ssl-redirect"
)

var supported = []string{annotationRewrite, annotationRegexp, annotationRedirect, annotationForceTLS}

// controllers are the domains of the annotations of ingress controllers, without their subdomains.
var controllers = []string{"ingress.kubernetes.io", "nginx.org", "nginx.com", "haproxy.org", "haproxy.com",
	"haproxy-ingress.github.io", "konghq.com", "projectcontour.io", "ingress.cilium.io", "apisix.apache.org",
	"ingress.pomerium.io", "getambassador.io", "traefik.io", "zalando.org", "cloud.google.com", "networking.gke.io"}

// protections are parts of the names of annotations that keep some clients out, or may.
var protections = []string{"auth", "allow", "deny", "block", "whitelist", "blacklist", "source-range", "cidr", "snippet",
	"middleware", "plugin", "modsecurity", "owasp", "waf", "protect", "limit", "satisfy", "jwt", "oidc", "polic", "filter",
	"client-ca", "verify", "tls.options", "entrypoints", "backend-config", "security-group", "scheme", "canary"}

// unsupported returns the annotations of other controllers that nodenet does not apply. protective are those without
// which a route would serve more clients.
func unsupported(annotations map[string]string) (protective, others []string) {
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		domain, name, _ := strings.Cut(key, "/")
		ofController := func(c string) bool { return domain == c || strings.HasSuffix(domain, "."+c) }
		if slices.Contains(supported, key) || !slices.ContainsFunc(controllers, ofController) {
			continue
		}
		name = strings.ToLower(name)
		protects := slices.ContainsFunc(protections, func(part string) bool { return strings.Contains(name, part) })
		if protects && !strings.HasPrefix(name, "cors-") { // without CORS headers, browsers allow less
			protective = append(protective, key)
		} else {
			others = append(others, key)
		}
	}
	return protective, others
}
