package kubernetes

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
)

const privateClass = `spec: {controller: nodenet.io/private-ingress}`

// inClass moves the result of ingress to another class.
func inClass(class, text string) string {
	return strings.Replace(text, "ingressClassName: nodenet", "ingressClassName: '"+class+"'", 1)
}

func TestClasses(t *testing.T) {
	const public, private = "a.example.com web.apps:80 { allow_http }", "a.example.com web.apps:80 { allow_http private }"
	const isDefault = `metadata: {annotations: {` + annotationDefaultClass + `: "true"}}, `
	r := newIngressRig(t, "")
	r.api.put("ingressclasses", "nginx", isDefault+`spec: {controller: nodenet.io/ingress}`)
	r.api.put("ingressclasses", "internal", privateClass)
	r.api.put("ingressclasses", "traefik", `metadata: {annotations: {nodenet.io/public-entrypoints: "http, https"}},
		spec: {controller: nodenet.io/ingress}`)
	for _, c := range []struct{ class, annotations, want string }{
		{"nginx", "", public},
		{"internal", "", private},
		{"traefik", traefik + "router.entrypoints: https", public},
		{"traefik", traefik + "router.entrypoints: web", private},
		{"haproxy", "", ""},
		{"internal", traefik + "router.entrypoints: web", private},
		{"", annotationClass + ": nginx", public},
		{"", annotationClass + ": internal", private},
		{"", annotationClass + ": haproxy", ""},
		{"internal", annotationClass + ": nginx", private},
		{"", "", public},
	} {
		r.api.put("ingresses", "apps/i", inClass(c.class, ingressJSON(c.annotations, "a.example.com", "/", "Prefix", "")))
		r.awaitText(c.want, r.routes)
	}
	r.api.put("ingressclasses", "internal", isDefault+privateClass)
	r.awaitText(private, r.routes)
}

func TestPublicIngressOpensNoPrivateOne(t *testing.T) {
	r := newIngressRig(t, "")
	r.api.put("ingressclasses", "internal", privateClass)
	r.api.put("ingresses", "apps/admin", inClass("internal", ingressJSON("", "a.example.com", "/admin", "Prefix", "")))
	r.api.put("ingresses", "apps/odd", inClass("internal", ingressJSON("", "a.example.com", "/staff/a b", "Prefix", "")))
	r.api.put("ingresses", "apps/same", ingressJSON("", "a.example.com", "/admin", "Prefix", ""))
	r.api.put("ingresses", "apps/tunnel", ingressJSON(nginx+`ssl-passthrough: "true"`, "a.example.com", "/", "Prefix", ""))
	r.api.put("ingresses", "apps/site", ingressJSON("", "a.example.com", "/", "Prefix", ""))
	r.awaitText("a.example.com web.apps:80 { allow_http }\na.example.com/admin web.apps:80 { allow_http private }\n"+
		"a.example.com/staff closed", r.routes)
	r.await("refused: Ingress apps/same has no route", r.problems)
	r.await("refused: Ingress apps/tunnel has no route .* would take the requests of the Ingress apps/admin", r.problems)
}

func TestPassThroughHasItsHost(t *testing.T) {
	r := newIngressRig(t, "")
	paths := func(second string) string {
		return `metadata: {annotations: {` + nginx + `ssl-passthrough: "true"}}, spec: {ingressClassName: nodenet,
			rules: [{host: a.example.com, http: {paths: [{path: /, backend: ` + toWeb + `},
			{path: /admin, backend: {service: {name: ` + second + `, port: {number: 80}}}}]}}]}`
	}
	r.api.put("ingresses", "apps/tunnel", paths("web"))
	r.api.put("ingresses", "apps/later", ingressJSON("", "a.example.com", "/later", "Prefix", ""))
	r.await("refused: Ingress apps/later .* apps/tunnel passes its host name through", r.problems)
	r.awaitText("a.example.com web.apps:80 { pass_through }", r.routes)

	r.api.remove("ingresses", "apps/later")
	r.api.put("services", "apps/admin", `metadata: {annotations: {konghq.com/plugins: login}}, `+clusterIP("10.96.3.5"))
	r.api.put("ingresses", "apps/tunnel", paths("admin"))
	r.awaitText("a.example.com closed\na.example.com/admin closed", r.routes)
}

// external-dns creates its records from the status, whatever the routes are.
func TestStatusForExternalDNS(t *testing.T) {
	r := newIngressRig(t, "")
	r.api.put("ingressclasses", "internal", privateClass)
	node := state.Node{Name: "cloud", Advertise: netip.MustParseAddr("10.0.0.2"), Features: state.Features(),
		Public: []netip.Addr{netip.MustParseAddr("203.0.113.2")}}
	r.portTaken.Store(true)
	id := r.Peer(node, r.Config, state.Put(state.Owner, state.KindWatcher, state.KubernetesKey, state.Watcher{Ingress: true}))
	r.Store.SetLiveness(map[state.NodeID]state.Live{id: {State: state.Alive, Serving: true}})
	for name, c := range map[string]struct{ class, annotations, want string }{
		"public":  {"nodenet", "external-dns.alpha.kubernetes.io/hostname: b.example.com", "203.0.113.2"},
		"closed":  {"nodenet", nginx + "auth-url: x", "203.0.113.2"},
		"private": {"internal", "", "10.0.0.2"},
	} {
		r.api.put("ingresses", "apps/"+name, inClass(c.class, ingressJSON(c.annotations, name+".example.com", "/", "Prefix", ""))+
			`, status: {loadBalancer: {ingress: [{hostname: old.example.com}]}}`)
		r.awaitText(`{"loadBalancer":{"ingress":[{"ip":"`+c.want+`"}]}}`,
			func() string { return r.api.status("ingresses", "apps/"+name) })
	}
}

func TestManifestClasses(t *testing.T) {
	text, err := Manifest(ManifestOptions{Classes: []string{"nginx", "nodenet", "nginx"}, PrivateClasses: []string{"true"}})
	want := manifest + `---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: "nginx"}
spec: {controller: nodenet.io/ingress}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: "true"}
spec: {controller: nodenet.io/private-ingress}
`
	if err != nil || text != want {
		t.Errorf("%v\n%s", err, strings.TrimPrefix(text, manifest))
	}
	for want, o := range map[string]ManifestOptions{
		"--ingress-class":                 {Classes: []string{"a}\nkind: Secret"}},
		"--private-ingress-class nginx":   {Classes: []string{"nginx"}, PrivateClasses: []string{"nginx"}},
		"--private-ingress-class nodenet": {PrivateClasses: []string{"nodenet"}},
		"--pool":                          {Pool: []string{"x"}},
	} {
		if _, err := Manifest(o); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%+v: %v, want an error for %s", o, err, want)
		}
	}
}
