package kubernetes

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// answer returns the Service that gets a request from outside, or the status. It orders routes as the ingress does.
func (r *rig) answer(url string) string {
	host, path, _ := strings.Cut(url, "/")
	path = "/" + path
	_, parent, _ := strings.Cut(host, ".")
	hosts := []string{host, "*." + parent, ""}
	routes := slices.DeleteFunc(slices.Clone(r.View().Ingress), func(x *spec.IngressRoute) bool {
		fails := func(m spec.Match) bool { return regexp.MustCompile(m.Regexp).MatchString(path) == m.Not }
		return !slices.Contains(hosts, x.Host) || !x.Covers(path) || slices.ContainsFunc(x.MatchPath, fails)
	})
	if len(routes) == 0 {
		return "404"
	}
	name := func(x *spec.IngressRoute) string { return fmt.Sprint(!x.Exact, cmp.Or(x.Name, "~")) }
	first := slices.MinFunc(routes, func(a, b *spec.IngressRoute) int {
		return cmp.Or(slices.Index(hosts, a.Host)-slices.Index(hosts, b.Host), len(b.Path)-len(a.Path),
			cmp.Compare(name(a), name(b)))
	})
	if first.Service == state.ClosedService || first.Private || first.Protected() {
		return "403"
	}
	for _, rule := range first.Rewrites {
		return strings.TrimSuffix(first.Service, ".apps") + regexp.MustCompile(rule.Regexp).ReplaceAllString(path, rule.To)
	}
	return strings.TrimSuffix(first.Service, ".apps")
}

// rule is an Ingress with one path, whose Service has its name. The type Default makes that its defaultBackend.
type rule struct{ name, url, pathType, annotations string }

func (r *rig) putRule(class string, x rule) {
	host, path, _ := strings.Cut(x.url, "/")
	backend := `{service: {name: ` + x.name + `, port: {number: 80}}}`
	more := ""
	if x.pathType == "Default" {
		more = "defaultBackend: " + backend
	}
	r.api.put("ingresses", "apps/"+x.name, fmt.Sprintf(`metadata: {annotations: {%s}}, spec: {ingressClassName: %s,
		rules: [{host: %q, http: {paths: [{path: %q, pathType: %s, backend: %s}]}}], %s}`,
		x.annotations, class, host, "/"+path, x.pathType, backend, more))
}

func TestPathsStayAsClosed(t *testing.T) {
	const (
		specific   = "ImplementationSpecific"
		useRegex   = nginx + `use-regex: "true"`
		middleware = traefik + "router.middlewares: login@file"
	)
	root := rule{"root", "a.test/", "Prefix", ""}
	for name, c := range map[string]struct {
		class   string
		rules   []rule
		answers map[string]string
		finding string // of the dry run
	}{
		"a protection has the characters of its path": {class: "nginx",
			rules: []rule{root, {"login", "a.test/wp-login", specific, officeOnly}, {"app", "a.test/app", specific, ""},
				{"staff", "a.test/staff", "Prefix", officeOnly}},
			answers: map[string]string{"a.test/wp-login.php": "403", "a.test/apple": "root", "a.test/staffing": "root"}},
		"so has a closed one": {class: "nodenet",
			rules:   []rule{root, {"login", "a.test/wp-login", specific, withLogin}},
			answers: map[string]string{"a.test/wp-login.php": "403", "a.test/wp": "root"}},
		"use-regex changes its host": {class: "nginx",
			rules: []rule{{"shop", "a.test/.*", specific, useRegex}, {"staff", "a.test/(admin|metrics)", specific, officeOnly},
				{"status", "a.test/status", "Exact", officeOnly}, {"docs", "a.test/docs", "Prefix", ""},
				{"other", "b.test/docs", "Prefix", ""}},
			answers: map[string]string{"a.test/admin": "403", "a.test/METRICS/x": "403", "a.test/status.json": "403",
				"a.test/Docs2": "docs", "a.test/x": "shop", "b.test/docs2": "404"}},
		"so does rewrite-target": {class: "internal",
			rules: []rule{root, {"api", "a.test/api(/|$)(.*)", specific, nginx + "rewrite-target: /$2"},
				{"staff", "a.test/adm.n", "Prefix", officeOnly}},
			answers: map[string]string{"a.test/api/x": "api/x", "a.test/admin2": "403", "a.test/apix": "root"}},
		"the longest expression wins": {class: "nginx",
			rules: []rule{{"static", "a.test/static", "Prefix", ""},
				{"backups", `a.test/.*\.(sql|bak)$`, specific, useRegex + ", " + officeOnly}},
			answers: map[string]string{"a.test/static/db.sql": "403", "a.test/static/a.css": "static"}},
		"an exact root is no exception": {class: "nginx",
			rules:   []rule{{"home", "a.test/", "Exact", ""}, {"all", "a.test/", "Prefix", useRegex + ", " + officeOnly}},
			answers: map[string]string{"a.test/": "403"},
			finding: "apps/home has the exact path / without effect"},
		"a prefix has a second location": {class: "nginx",
			rules:   []rule{{"all", "a.test/(.*)", specific, useRegex}, {"app", "a.test/app", "Prefix", ""}},
			answers: map[string]string{"a.test/app/x": "app", "a.test/app": "all"}},
		"a longer open expression takes no protection": {class: "nginx",
			rules:   []rule{{"api", "a.test/api(/|$)(.*)", specific, useRegex}, {"admin", "a.test/api/admin", "Prefix", officeOnly}},
			answers: map[string]string{"a.test/api/admin/x": "403", "a.test/api/x": "api"},
			finding: "! route: Ingress apps/api leaves a.test/api/admin to the Ingress apps/admin"},
		"an expression that Go lacks": {class: "nginx",
			rules:   []rule{{"all", "a.test/.*", specific, useRegex}, {"staff", "a.test/in/(?!open)", specific, officeOnly}},
			answers: map[string]string{"a.test/in/x": "403", "a.test/IN/open": "403", "a.test/x": "all"},
			finding: "! route: Ingress apps/staff has no route for"},
		"a redirect hides the backend": {class: "nginx",
			rules:   []rule{root, {"away", "a.test/metrics", "Prefix", nginx + "rewrite-target: https://b.test/"}},
			answers: map[string]string{"a.test/metrics": "403"},
			finding: "! route: Ingress apps/away has no route for"},
		"client certificates are for the whole host": {class: "nginx",
			rules:   []rule{root, {"api", "a.test/api", "Prefix", nginx + "auth-tls-secret: apps/ca"}},
			answers: map[string]string{"a.test/": "403"},
			finding: "! route: Ingress apps/root is closed for a.test, because nginx applies"},
		"a host has only its own paths": {class: "nginx",
			rules:   []rule{{"all", "*.test/", "Prefix", ""}, {"hook", "a.test/hook", "Prefix", ""}, {"late", "a.test/x", "Default", ""}},
			answers: map[string]string{"a.test/admin": "403", "a.test/hook": "hook", "b.test/admin": "all"},
			finding: "apps/late has a defaultBackend without effect"},
		"open paths of nodenet's class follow the API": {class: "nodenet",
			rules: []rule{{"all", "a.test/", "Prefix", officeOnly}, {"api", "a.test/api/.*", specific, useRegex},
				{"up", "a.test/up", "Exact", ""}, {"staff", "a.test/api/(a|b)", specific, officeOnly}},
			answers: map[string]string{"a.test/up": "up", "a.test/upload": "403", "a.test/api/a": "403", "a.test/api/c": "api"}},
		"nginx ignores Traefik's annotations": {class: "nginx",
			rules:   []rule{{"root", "a.test/", "Prefix", "haproxy.org/ssl-passthrough: 'true', " + traefik + "router.tls: 'true'"}},
			answers: map[string]string{"a.test/": "root"},
			finding: "apps/root has an annotation without effect: haproxy.org/ssl-passthrough"},

		"Traefik ignores rewrite-target": {class: "traefik",
			rules:   []rule{{"api", "a.test/api", "Prefix", nginx + "rewrite-target: /"}},
			answers: map[string]string{"a.test/api/orders": "api"},
			finding: "apps/api has an annotation without effect: " + nginx + "rewrite-target"},
		"a protection that it ignored stays": {class: "traefik",
			rules:   []rule{{"api", "a.test/", "Prefix", officeOnly}},
			answers: map[string]string{"a.test/": "403"},
			finding: "! route: Ingress apps/api is restricted by the annotation " + nginx + "whitelist-source-range, which"},
		"its prefixes are of characters": {class: "traefik",
			rules:   []rule{root, {"admin", "a.test/admin", "Prefix", middleware}, {"api", "a.test/api/", "Prefix", ""}},
			answers: map[string]string{"a.test/admin.php": "403", "a.test/api": "root", "a.test/api/x": "api"}},
		"its longest rule wins": {class: "traefik",
			rules:   []rule{{"all", "a.test/", "Prefix", middleware}, {"up", "a.test/up", "Exact", ""}},
			answers: map[string]string{"a.test/up": "403"},
			finding: "! route: Ingress apps/up is closed for a.test/up, where Traefik preferred"},
		"also that of a wildcard": {class: "traefik",
			rules:   []rule{root, {"admin", "*.test/admin", "Prefix", middleware}},
			answers: map[string]string{"a.test/admin": "403", "a.test/": "root"},
			finding: "! route: Ingress apps/root is closed for a.test/admin"},
		"but not on another entry point": {class: "traefik",
			rules: []rule{root, {"redirect", "/", "Prefix",
				middleware + ", " + traefik + "router.entrypoints: web, " + traefik + "router.priority: '999'"}},
			answers: map[string]string{"a.test/": "root"}},
		"its path matcher": {class: "traefik",
			rules:   []rule{root, {"admin", "a.test/(a|b)$", specific, traefik + "router.pathmatcher: PathRegexp"}},
			answers: map[string]string{"a.test/x/a": "403", "a.test/c": "root"}},
		"its templates": {class: "traefik",
			rules:   []rule{root, {"admin", "a.test/users/{id:[0-9]+}", specific, middleware}},
			answers: map[string]string{"a.test/users/7": "403", "a.test/c": "root"},
			finding: "apps/admin has no route for"},
		"its default backend is only for an Ingress without rules": {class: "traefik",
			rules:   []rule{{"hook", "a.test/hook", "Default", ""}},
			answers: map[string]string{"a.test/admin": "404"},
			finding: "apps/hook has a defaultBackend without effect"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "")
			r.api.put("ingressclasses", c.class, `spec: {controller: nodenet.io/ingress}`)
			for _, x := range c.rules {
				r.putRule(c.class, x)
			}
			findings := strings.Join(r.preview(PreviewOptions{}), "\n")
			for url, want := range c.answers {
				if got := r.answer(url); got != want {
					t.Errorf("%s: got %s, want %s, of\n%s", url, got, want, r.routes())
				}
			}
			if !strings.Contains(findings, c.finding) {
				t.Errorf("want %q in\n%s", c.finding, findings)
			}
		})
	}
}

func TestPreviewOfTraefikUnderAnotherName(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "apps/api", clusterIP("10.96.1.1"))
	r.api.put("ingressclasses", "public", `spec: {controller: traefik.io/ingress-controller}`)
	r.putRule("public", rule{"api", "a.test/api", "Prefix", nginx + "rewrite-target: /"})
	wantLines(t, r.preview(PreviewOptions{Manifest: ManifestOptions{Classes: []string{"public"}}}),
		"route: Ingress apps/api has other paths or annotations in the class public than with Traefik")
}
