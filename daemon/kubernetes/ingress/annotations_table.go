package ingress

import (
	"strings"

	"nodenet/daemon/kubernetes/mirror"
)

// The prefixes of the controllers' annotations.
const (
	nginx   = "nginx.ingress.kubernetes.io/"
	generic = "ingress.kubernetes.io/" // of early ingress-nginx, Traefik 1, GKE and both controllers for HAProxy
	traefik = "traefik.ingress.kubernetes.io/"
	alb     = "alb.ingress.kubernetes.io/"
	kong    = "konghq.com/"
)

// annotationAllowHTTP is of GKE.
const annotationAllowHTTP = "kubernetes.io/ingress.allow-http"

// nginxAnnotations are those of ingress-nginx's annotations.md and annotations-risk.md, and some that it has dropped.
func nginxAnnotations() []annotationRow {
	current, both := []string{nginx}, []string{nginx, generic}
	return []annotationRow{
		{current, "rewrite-target", rewriteTarget},
		{current, "use-regex", flag(useRegexp)},
		{current, "ssl-redirect", sslRedirect},
		{current, "force-ssl-redirect", flag(httpsOnly)},
		{both, "allowlist-source-range whitelist-source-range", allowClients},
		{both, "denylist-source-range", denyClients},
		{both, "backend-protocol", backendProtocol},
		{both, "secure-backends", flag(backendTLS)},
		{both, "ssl-passthrough", flag(passThrough)},
		{both, "enable-cors", enableCORS},
		{both, `cors-allow-origin cors-allow-methods cors-allow-headers cors-allow-credentials cors-expose-headers
			cors-max-age grpc-backend`, handled},

		{both, "auth-type auth-secret", basicAuth},
		{both, "auth-url", forwardAuth},
		{both, "enable-global-auth", closes("the controller's login", fixLogin, wordsFalse...)},
		{both, "auth-tls-secret auth-tls-verify-client auth-tls-match-cn", clientCertificates},
		{both, "limit-rps", rateLimit("s")},
		{both, "limit-rpm", rateLimit("m")},
		{both, "limit-connections global-rate-limit", rateLimit("")},
		{both, "enable-modsecurity enable-owasp-core-rules", closes("its firewall", orOldController, wordsFalse...)},
		{both, "modsecurity-snippet", closes("its firewall", orOldController,
			"SecRuleEngine Off", "SecRuleEngine DetectionOnly")},
		{both, "configuration-snippet server-snippet", snippet},
		{both, "auth-snippet stream-snippet", closes("its directives", fixProtection)},
		{both, "proxy-ssl-verify", backendCA},
		{both, "permanent-redirect temporal-redirect", closes("the redirect that hides its backend",
			"add the host with `nodectl ingress add` and --redirect, or "+orOldController)},
		{both, "canary", canary},
		{both, "server-alias", hostAliases},
		{both, "from-to-www-redirect", wwwRedirect},
		{both, "app-root", appRoot},

		// These only adjust one of the above, which decides.
		{both, `auth-realm auth-secret-type auth-always-set-cookie auth-cache-duration auth-cache-key auth-keepalive
			auth-keepalive-requests auth-keepalive-share-vars auth-keepalive-timeout auth-method auth-proxy-set-headers
			auth-request-redirect auth-response-headers auth-signin auth-signin-redirect-param auth-tls-error-page
			auth-tls-pass-certificate-to-upstream auth-tls-verify-depth satisfy
			limit-allowlist limit-whitelist limit-burst-multiplier global-rate-limit-window global-rate-limit-key
			global-rate-limit-ignored-cidrs modsecurity-transaction-id proxy-ssl-verify-depth permanent-redirect-code
			temporal-redirect-code canary-by-cookie canary-by-header canary-by-header-pattern canary-by-header-value
			canary-weight canary-weight-total affinity-canary-behavior`, handled},

		{both, `affinity affinity-mode client-body-buffer-size connection-proxy-header custom-headers
			custom-http-errors default-backend disable-proxy-intercept-errors enable-access-log enable-opentelemetry
			enable-rewrite-log fastcgi-index fastcgi-params-configmap http2-push-preload limit-rate
			limit-rate-after load-balance mirror-host mirror-request-body mirror-target opentelemetry-operation-name
			opentelemetry-trust-incoming-span preserve-trailing-slash proxy-body-size proxy-buffer-size proxy-buffering
			proxy-buffers-number proxy-busy-buffers-size proxy-connect-timeout proxy-cookie-domain proxy-cookie-path
			proxy-http-version proxy-max-temp-file-size proxy-next-upstream proxy-next-upstream-timeout
			proxy-next-upstream-tries proxy-read-timeout proxy-redirect-from proxy-redirect-to proxy-request-buffering
			proxy-send-timeout proxy-ssl-ciphers proxy-ssl-name proxy-ssl-protocols proxy-ssl-secret proxy-ssl-server-name
			relative-redirects service-upstream session-cookie-change-on-failure
			session-cookie-conditional-samesite-none session-cookie-domain session-cookie-expires session-cookie-max-age
			session-cookie-name session-cookie-path session-cookie-samesite session-cookie-secure ssl-ciphers
			ssl-prefer-server-ciphers upstream-hash-by upstream-hash-by-subset upstream-hash-by-subset-size upstream-vhost
			use-port-in-redirects x-forwarded-prefix`, noEffect},
	}
}

// clientCertificates reads the annotations for mutual TLS. Even an optional certificate closes the route: the backend
// trusts the headers with nginx's verdict, which a client could then send itself.
func clientCertificates(s *settings, key, value string) {
	if s.sibling(key, "auth-tls-verify-client") != "off" {
		const fix = "let the backend check them, with ssl-passthrough, or " + orOldController
		closes("client certificates", fix)(s, key, value)
	}
}

// canary marks an Ingress that shares the paths of another one.
func canary(s *settings, key, value string) {
	s.canary = value != "" && !isOneOf(value, wordsFalse...)
	if s.canary {
		s.found.Add(mirror.Refused, "is not served, because nodenet cannot apply the annotation "+key,
			"let one Service select the pods of both versions, or "+orOldController)
	}
}

// traefikAnnotations are those of Traefik 3's provider for Ingresses, and the protections of Traefik 1.
func traefikAnnotations() []annotationRow {
	own := []string{traefik}
	return []annotationRow{
		{own, "router.entrypoints frontend-entry-points", entryPoints},
		{own, "router.tls", flag(httpsOnly)},
		{own, "router.tls.certresolver router.tls.domains.", certResolver},
		{own, "router.tls.options", tlsOptions},
		{own, "router.middlewares service.middlewares", closes("its middlewares", fixProtection)},
		{own, "router.pathmatcher", pathMatcher},
		{own, "router.priority", routerPriority},
		{own, "whitelist-source-range", allowClients},
		{own, "rate-limit", rateLimit("")},
		{own, "app-root", appRoot},
		{own, "router.rulesyntax", handled},
		{own, `router.observability. router.respondingtimeouts. service.serversscheme
			service.serverstransport service.passhostheader service.sticky. service.nativelb service.nodeportlb`, noEffect},
	}
}

// otherAnnotations are those of HAProxy, Kong, F5's NGINX, APISIX, AWS and GKE that charts often carry.
func otherAnnotations() []annotationRow {
	haproxy := []string{"haproxy.org/", "haproxy.com/", "haproxy-ingress.github.io/"}
	f5, apisix := []string{"nginx.org/"}, []string{"k8s.apisix.apache.org/"}
	ofKong, aws := []string{kong}, []string{alb}
	return []annotationRow{
		{haproxy, "allow-list whitelist allowlist-source-range whitelist-source-range", allowClients},
		{haproxy, "deny-list blacklist denylist-source-range", denyClients},
		{haproxy, "server-ssl secure-backends", flag(backendTLS)},
		{haproxy, "backend-protocol", backendProtocol},
		{haproxy, "ssl-passthrough", flag(passThrough)},
		{haproxy, "auth-type auth-secret", basicAuth},
		{haproxy, "auth-url oauth", forwardAuth},
		{haproxy, "limit-rps", rateLimit("s")},
		{haproxy, "rate-limit-requests limit-connections", rateLimit("")},
		{haproxy, "server-alias server-alias-regex redirect-from redirect-from-regex", hostAliases},
		{haproxy, "app-root", appRoot},
		{haproxy, "route-acl backend-config-snippet config-backend cr-backend", closes("its rules", fixProtection)},
		{haproxy, "auth-realm rate-limit-period rate-limit-size rate-limit-status-code server-proto", handled},

		{ofKong, "plugins", closes("its plugins", fixProtection)},
		{ofKong, "methods headers. snis", closes("its conditions", fixProtection)},
		{ofKong, "protocols", kongProtocols},
		{ofKong, "protocol", backendProtocol},
		{ofKong, "host-aliases", hostAliases},
		{ofKong, "upstream-policy", noEffect},

		{f5, "server-snippets location-snippets", snippet},
		{f5, "basic-auth-secret", basicAuth},
		{f5, "app-root", appRoot},
		{f5, "basic-auth-realm websocket-services grpc-services", handled},

		{apisix, "allowlist-source-range", allowClients},
		{apisix, "blocklist-source-range", denyClients},
		{apisix, "upstream-scheme", backendProtocol},

		{aws, "inbound-cidrs", allowClients},
		{aws, "scheme", albScheme},
		{aws, "backend-protocol", backendProtocol},
		{aws, "auth-type", closes("its login", fixLogin, "none")},
		{aws, "waf-acl-id wafv2-acl-arn wafv2-acl-name", closes("its firewall", orOldController, "none")},
		{aws, "security-groups security-group-prefix-lists", closes("its security groups",
			"replace them by "+nginx+"allowlist-source-range, or "+orOldController)},
		{aws, "conditions. mutual-authentication jwt-validation", closes("its conditions", fixProtection)},
		{aws, "auth-scope auth-session-cookie auth-session-timeout backend-protocol-version", handled},
		{aws, "ssl-policy shield-advanced-protection manage-backend-security-group-rules actions.", noEffect},

		{[]string{""}, annotationAllowHTTP, allowHTTP},
		// GKE writes these itself.
		{[]string{generic}, `backends forwarding-rule https-forwarding-rule target-proxy https-target-proxy url-map
			redirect-url-map ssl-cert static-ip`, handled},
		{[]string{"cloud.google.com/", "beta.cloud.google.com/"}, "backend-config",
			closes("a BackendConfig, which may require a login", fixProtection)},
	}
}

// albScheme reads whether the load balancer of AWS has a public address.
func albScheme(s *settings, key, value string) {
	if value != "internet-facing" && !s.private {
		s.private = true
		s.found.Add(mirror.Notice, "serves only trusted clients, because its annotation "+key+" is not internet-facing",
			"give it a private IngressClass instead")
	}
}

// kongProtocols reads the protocols in which clients may ask.
func kongProtocols(s *settings, _, value string) {
	for _, protocol := range mirror.ListOf(value) {
		if !strings.HasSuffix(protocol, "s") || protocol == "ws" {
			return
		}
	}
	s.httpsOnly = s.httpsOnly || value != ""
}
