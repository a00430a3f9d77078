package ingress

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// judge translates an Ingress for a.example.com. Each of pairs is KEY=VALUE; a key after "Service " is on the backend.
func judge(pairs ...string) *translation {
	ing := &kubeapi.Ingress{Meta: kubeapi.Meta{Namespace: "apps", Annotations: map[string]string{}}}
	svc := &kubeapi.Service{Meta: kubeapi.Meta{Name: "web", Annotations: map[string]string{}}}
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		if key, ok := strings.CutPrefix(key, "Service "); ok {
			svc.Annotations[key] = value
		} else {
			ing.Annotations[key] = value
		}
	}
	ing.Spec.Rules = slices.Grow(ing.Spec.Rules, 1)[:1]
	ing.Spec.Rules[0].Host = "a.example.com"
	backend := kubeapi.IngressBackend{Service: &kubeapi.ServiceBackend{Name: "web"}}
	ing.Spec.Rules[0].HTTP.Paths = []kubeapi.IngressPath{{Backend: backend}}
	t := &translation{Ingress: ing, settings: settingsOf(ing, &kubeapi.IngressClass{}), found: new(mirror.Problems),
		services: map[string]*kubeapi.Service{"apps/web": svc}}
	t.list = t.routes()
	return t
}

// verdict prints the settings of the route, and the codes of the problems.
func (t *translation) verdict() string {
	var words []string
	for _, r := range t.list {
		if r.Service == state.ClosedService {
			words = append(words, "closed")
			continue
		}
		text := strings.Join(strings.Fields(config.Ingress.Text(*r.IngressRoute))[2:], " ")
		words = append(words, strings.Trim(strings.TrimPrefix(text, "web.apps"), " {}"))
	}
	for _, p := range *t.found {
		words = append(words, "!"+p.Code[strings.LastIndex(p.Code, "-")+1:])
	}
	return strings.TrimSpace(strings.Join(words, " "))
}

func TestAnnotationsByValue(t *testing.T) {
	const (
		open      = "allow_http"
		httpsOnly = ""
		ignored   = "allow_http !notice"
		closed    = "closed !refused"
		toHTTPS   = "allow_http backend_tls backend_insecure"
	)
	for want, cases := range map[string][]string{
		open: {
			nginx + "whitelist-source-range=0.0.0.0/0,::/0",
			nginx + "allowlist-source-range= ::/0, 0.0.0.0/1, 128.0.0.0/1\n",
			nginx + "denylist-source-range=",
			nginx + "auth-url=",
			nginx + "auth-realm=Login",
			nginx + "auth-tls-secret=apps/ca & " + nginx + "auth-tls-verify-client=off",
			nginx + "enable-global-auth=false",
			nginx + "enable-modsecurity=false",
			nginx + "limit-rps=0",
			nginx + "canary=false & " + nginx + "canary-weight=10",
			nginx + "proxy-ssl-verify=off",
			nginx + "satisfy=any",
			nginx + "configuration-snippet=# deny all;\n",
			nginx + "backend-protocol=GRPC",
			nginx + "ssl-passthrough=false",
			nginx + "cors-allow-origin=https://b.example.com",
			traefik + "router.entrypoints=web,websecure",
			traefik + "router.entrypoints=lan, web",
			traefik + "router.middlewares=",
			traefik + "router.tls=false",
			alb + "scheme=internet-facing",
			alb + "auth-type=none",
			kong + "protocols=http,https",
			generic + "backends={}",
			"example.com/author=x",
			"cert-manager.io/cluster-issuer=letsencrypt",
			"external-dns.alpha.kubernetes.io/cloudflare-proxied=true & external-dns.kubernetes.io/aws-weight=1",
			"Service " + traefik + "service.serversscheme=h2c",
			"Service networking.gke.io/internal-load-balancer-allow-global-access=true",
		},
		httpsOnly: {
			traefik + "router.entrypoints=websecure",
			traefik + "router.entryPoints=websecure,lan",
			traefik + "router.tls=true",
			traefik + "router.tls.options=default",
			kong + "protocols=https",
		},
		"!notice": {traefik + "router.tls.certresolver=le", traefik + "router.tls.domains.0.main=example.com"},
		ignored: {
			nginx + "proxy-body-size=0",
			nginx + "limit-rate=100",
			nginx + "ssl-passthrough=yes",
			nginx + `configuration-snippet=more_set_headers "Strict-Transport-Security: max-age=1; deny";` +
				"\nproxy_set_header Upgrade $http_upgrade;",
			nginx + "enable-cors=true & " + nginx + "cors-allow-headers=a:b",
			alb + "ssl-policy=ELBSecurityPolicy-2016-08",
			alb + "healthcheck-path=/",
			kong + "strip-path=true",
		},
		closed: {
			nginx + "auth-type=basic",
			nginx + "auth-url=http://auth/",
			nginx + "auth-tls-secret=apps/ca",
			nginx + "auth-tls-verify-client=optional",
			nginx + "enable-global-auth=true",
			nginx + "enable-modsecurity=true",
			nginx + "limit-rps=5",
			nginx + "proxy-ssl-verify=on",
			nginx + "permanent-redirect=https://example.org",
			nginx + "backend-protocol=FCGI",
			nginx + "whitelist-source-range=",
			nginx + "whitelist-source-range=10.0.0.0/8,office",
			nginx + "whitelist-source-range=::ffff:10.0.0.1",
			nginx + "denylist-source-range=0.0.0.0/0,::/0",
			nginx + "denylist-source-range=10.0.0.0/33",
			nginx + "server-snippet=location /metrics { deny all; }",
			nginx + `configuration-snippet=add_header A "b\"";deny all;`,
			nginx + `configuration-snippet=add_header A b#c; deny all;`,
			nginx + `configuration-snippet=add_header A "b; deny all;`,
			nginx + `configuration-snippet=proxy_set_header Remote-User "";`,
			nginx + "ssl-passthrough=true & " + nginx + "auth-type=basic",
			nginx + "auth-of-tomorrow=",
			generic + "auth-secret=users",
			traefik + "router.middlewares=apps-login@kubernetescrd",
			traefik + "router.tls.options=apps-mtls@kubernetescrd",
			traefik + "router.pathmatcher=Path",
			"nginx.org/basic-auth-secret=users",
			"haproxy.org/allow-list=patterns/office",
			"haproxy.org/route-acl=cookie(staff) -m found",
			kong + "plugins=key-auth",
			kong + "headers.x-key=secret",
			alb + "conditions.web=[]",
			alb + "security-groups=sg-1",
			"projectcontour.io/jwt-verification=x",
			"Service " + traefik + "service.middlewares=apps-login@kubernetescrd",
			"Service " + kong + "plugins=key-auth",
			"Service cloud.google.com/backend-config={}",
		},
		"!refused": {nginx + "canary=true"},
		"allow_http client 10.0.0.0/24 192.0.2.7": {
			nginx + "whitelist-source-range=192.0.2.7, 10.0.0.5/24",
			nginx + "allowlist-source-range=10.0.0.0/23,192.0.2.7 & " + nginx + "denylist-source-range=10.0.1.0/24",
			"haproxy.org/allow-list=10.0.0.0/24,192.0.2.7 & " + alb + "inbound-cidrs=0.0.0.0/0",
			nginx + "whitelist-source-range=0.0.0.0/0 & Service haproxy.org/allow-list=10.0.0.0/24,192.0.2.7",
		},
		"allow_http client 0.0.0.0/1 ::/0": {nginx + "denylist-source-range=128.0.0.0/1"},
		"allow_http private !notice":       {traefik + "router.entrypoints=lan,https", alb + "scheme=internal"},
		toHTTPS: {
			nginx + "backend-protocol=HTTPS",
			nginx + "backend-protocol=grpcs",
			"haproxy.org/server-ssl=true",
			"Service " + kong + "protocol=https",
			nginx + "backend-protocol=HTTPS & Service " + traefik + "service.serversscheme=https",
		},
		toHTTPS + " !notice": {"Service " + traefik + "service.serversScheme=https"},
		"pass_through": {
			nginx + "ssl-passthrough=true & " + nginx + "backend-protocol=HTTPS & " + nginx + "enable-cors=true",
			"haproxy.org/ssl-passthrough=true",
		},
		"pass_through client 10.0.0.0/8": {nginx + "ssl-passthrough=true & " + nginx + "whitelist-source-range=10.0.0.0/8"},
	} {
		for _, pairs := range cases {
			tr := judge(strings.Split(pairs, " & ")...)
			if got := tr.verdict(); got != want {
				t.Errorf("%s:\n got %q\nwant %q\n%v", pairs, got, want, *tr.found)
			}
			for _, p := range *tr.found {
				if p.Code == mirror.Refused.Name && (p.Fix == "" || strings.Contains(p.Fix, "remove")) {
					t.Errorf("%s: the advice is %q", pairs, p.Fix)
				}
			}
		}
	}
}

func TestTraefikInfersHTTPS(t *testing.T) {
	svc := &kubeapi.Service{}
	svc.Spec.Ports = []kubeapi.ServicePort{{Name: "tls", Port: 443}, {Name: "https-admin", Port: 8443},
		{Name: "http", Port: 80}}
	for class, want := range map[string][]int32{"traefik": {443, 8443}, "nginx": nil} {
		var got []int32
		for _, port := range svc.Spec.Ports {
			backend := &kubeapi.ServiceBackend{}
			backend.Port.Name = port.Name
			if settingsOf(&kubeapi.Ingress{}, &kubeapi.IngressClass{Meta: kubeapi.Meta{Name: class}}).forBackend(svc, backend).backendTLS {
				got = append(got, port.Port)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("class %s uses HTTPS for the ports %v, want %v", class, got, want)
		}
	}
}

func TestCORSOrigins(t *testing.T) {
	tr := judge(nginx+"enable-cors=true",
		nginx+"cors-allow-origin=https://B.example.com, https://*.example.org:8443, $http_origin")
	cors := tr.list[0].CORS
	if !slices.Equal(cors.Origins, []string{"https://b.example.com"}) || len(*tr.found) != 1 {
		t.Errorf("origins %v, problems %v", cors.Origins, *tr.found)
	}
	origins := []string{"https://x.example.org:8443", "https://x.y.example.org:8443",
		"https://x.example.org:8443.example.net",
		"https://xexample.org:8443", "http://x.example.org:8443"}
	for i, origin := range origins {
		if got := regexp.MustCompile(cors.OriginRegexps[0]).MatchString(origin); got != (i == 0) {
			t.Errorf("%s is allowed: %t", origin, got)
		}
	}
}

func TestSourceRangeGrantsNoDevice(t *testing.T) {
	route := judge(nginx + "whitelist-source-range=10.200.0.5").list[0].IngressRoute
	if state.NamesDevice(route, netip.MustParsePrefix("10.200.0.0/24"), netip.MustParseAddr("10.200.0.5")) {
		t.Error("an annotation lets a device connect to the ingress")
	}
}

// Whatever the values are, a route is valid, and names no file, no other service and no certificate of the cluster.
func FuzzAnnotations(f *testing.F) {
	for _, value := range []string{"", "true", "HTTPS", "0.0.0.0/0", "/etc/passwd", "db.default", `a "b\`, "a;{", "\xff\n"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for key := range readers() {
			for _, r := range judge(nginx+"enable-cors=true", key+"="+value, "Service "+key+"="+value).list {
				if err := r.Validate(); err != nil {
					t.Errorf("%s=%q: %v", key, value, err)
				}
				isOwn := r.Service == "web.apps" || r.Service == state.ClosedService
				hasRight := r.Public || r.Authenticated() || r.BackendCA+r.Certificate != ""
				if !isOwn || hasRight || r.Source != spec.FromKubernetes {
					t.Errorf("%s=%q gives %+v", key, value, r.IngressRoute)
				}
			}
		}
	})
}

// The results are those that ingress-nginx documents.
func TestRewriteTarget(t *testing.T) {
	for _, c := range []struct{ path, target, request, want string }{
		{"/something(/|$)(.*)", "/$2", "/something", "/"},
		{"/something(/|$)(.*)", "/$2", "/something/new", "/new"},
		{"/something(/|$)(.*)", "/$2", "/somethingelse", "no match"},
		{"/v1/api/?(.*)", "/$1x", "/v1/api", "/x"},
		{"/a/b|/c/d", "/e", "/c/d", "/e"},
		{"/wear", "/", "/wear/shirts", "/"},
		{"/", "/", "/as/it/is", "/as/it/is"},
	} {
		tr := judge(nginx + "rewrite-target=" + c.target)
		p := kubeapi.IngressPath{Path: c.path}
		p.Backend.Service = &kubeapi.ServiceBackend{Name: "web"}
		routes := tr.routesOf("example.com", p)
		if len(routes) != 1 {
			t.Fatalf("%s: %v", c.path, *tr.found)
		}
		if got := forwardedPath(routes[0].IngressRoute, c.request); got != c.want {
			t.Errorf("%s to %s: %s becomes %s, want %s", c.path, c.target, c.request, got, c.want)
		}
	}
}

func forwardedPath(r *spec.IngressRoute, path string) string {
	if !r.Covers(path) || r.Conditional() && !regexp.MustCompile(r.MatchPath[0].Regexp).MatchString(path) {
		return "no match"
	}
	for _, rule := range r.Rewrites {
		path = regexp.MustCompile(rule.Regexp).ReplaceAllString(path, rule.To)
	}
	return path
}
