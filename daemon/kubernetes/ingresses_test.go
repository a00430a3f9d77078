package kubernetes

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"
)

const toWeb = `{service: {name: web, port: {number: 80}}}`

// ingress is one of nodenet's class with one path.
func ingressJSON(annotations, host, path, pathType, more string) string {
	return fmt.Sprintf(`metadata: {annotations: {%s}}, spec: {ingressClassName: nodenet,
		rules: [{host: %q, http: {paths: [{path: %q, pathType: %s, backend: %s}]}}], %s}`, annotations, host, path, pathType, toWeb, more)
}

func newIngressRig(t *testing.T, nodefile string) *rig {
	r := newRig(t, nodefile)
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.sync()
	return r
}

func TestRoutes(t *testing.T) {
	r := newIngressRig(t, "")
	for _, c := range []struct{ text, want, problem string }{
		{ingressJSON("", "a.example.com", "/api/", "Prefix", ""), "a.example.com/api web.apps:80 { allow_http }", ""},
		{ingressJSON("", "*.example.com", "/api/", "Exact", ""), "*.example.com/api/$ web.apps:80 { allow_http }", ""},
		{ingressJSON("", "", "/x", "Prefix", "defaultBackend: {service: {name: web, port: {number: 80}}}"),
			"/ web.apps:80 { allow_http }\n/x web.apps:80 { allow_http }", ""},
		{`metadata: {annotations: {kubernetes.io/ingress.class: nodenet}}, spec: {defaultBackend: ` + toWeb + `}`,
			"/ web.apps:80 { allow_http }", ""},
		{`spec: {ingressClassName: nginx, defaultBackend: ` + toWeb + `}`, "", ""},
		{ingressJSON(nginx+"proxy-body-size: 1m, cert-manager.io/issuer: x", "a.example.com", "/", "Prefix", ""),
			"a.example.com web.apps:80 { allow_http }", "annotation without effect: " + nginx + "proxy-body-size:"},
		{ingressJSON(nginx+"auth-url: x", "a.example.com", "/admin", "Prefix", ""), "a.example.com/admin closed", "is closed"},
		{ingressJSON(nginx+"auth-url: x", "a.example.com", "/admin/a b", "Prefix", ""), "a.example.com/admin closed", "has no route"},
		{ingressJSON(nginx+"auth-url: x, "+nginx+`use-regex: "true"`, "a.example.com", "/in/(?!open)", "ImplementationSpecific", ""),
			"a.example.com@p9987-788694f2/in closed", "has no route"},
		{ingressJSON("", "a.example.com", "/a b", "Prefix", ""), "", "has no route for"},
		{ingressJSON(nginx+"rewrite-target: https://x/", "a.example.com", "/", "Prefix", ""), "a.example.com closed", "is no path"},
	} {
		r.api.put("ingresses", "apps/i", c.text)
		r.awaitText(c.want, r.routes)
		if c.problem == "" {
			r.awaitText("", r.problems)
		} else {
			r.await("Ingress apps/i .*"+c.problem, r.problems)
		}
	}
}

func TestRoutesTakeNothingOver(t *testing.T) {
	r := newIngressRig(t, "ingress own.example.com/app db\ningress *.apps.example.com db\n")
	r.api.put("ingresses", "apps/first", ingressJSON("", "k.example.com", "/", "Prefix", ""))
	r.api.put("ingresses", "apps/second", ingressJSON(nginx+`force-ssl-redirect: "true"`, "k.example.com", "/", "Prefix", ""))
	r.api.put("ingresses", "apps/below", ingressJSON("", "own.example.com", "/app/admin", "Prefix", ""))
	r.api.put("ingresses", "apps/wildcard", ingressJSON("", "x.apps.example.com", "/", "Prefix", ""))
	for _, problem := range []string{"second has no route for k.example.com, because the Ingress apps/first has it",
		"below has no route .* nodenet has the route own.example.com/app", `wildcard has no route .* the route \*.apps`} {
		r.await(problem, r.problems)
	}
	r.awaitText("*.apps.example.com db.default\nk.example.com web.apps:80 { allow_http }\nown.example.com/app db.default", r.routes)
	r.await(`"127.0.0.1"`, func() string { return r.api.status("ingresses", "apps/first") })
	r.portTaken.Store(true)
	r.await(`"ingress":null`, func() string { return r.api.status("ingresses", "apps/first") })

	// The view protects a new route while no writer runs.
	r.stop()
	r.declare("ingress k.example.com/new db\n")
	r.awaitText("k.example.com/new db.default", r.routes)
}

func tlsSecret(t *testing.T, host string) string {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{host}, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	encode := func(kind string, der []byte) string {
		return base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return fmt.Sprintf(`data: {tls.crt: %q, tls.key: %q}`, encode("CERTIFICATE", cert), encode("PRIVATE KEY", key))
}

func TestSecrets(t *testing.T) {
	r := newIngressRig(t, "")
	r.api.put("secrets", "apps/unused", tlsSecret(t, "a.example.com"))
	r.api.put("secrets", "other/tls", tlsSecret(t, "a.example.com"))
	r.api.put("ingresses", "apps/i", ingressJSON("", "a.example.com", "/", "Prefix", "tls: [{hosts: [a.example.com], secretName: tls}]"))
	r.await("names the Secret apps/tls, which does not exist", r.problems)
	r.awaitText("a.example.com web.apps:80", r.routes)
	r.api.put("secrets", "apps/tls", `data: {tls.crt: "", tls.key: ""}`)
	r.await("refused: Ingress \\S+ cannot use the Secret apps/tls", r.problems)
	r.api.put("secrets", "apps/tls", tlsSecret(t, "b.example.com"))
	r.await("whose certificate is not for a.example.com", r.problems)
	first := r.routes()
	r.api.put("secrets", "apps/tls", tlsSecret(t, "*.example.com"))
	r.awaitText("", r.problems)
	if renewed := r.routes(); renewed == first || !strings.Contains(renewed, "certificate kubernetes/apps/tls/") {
		t.Errorf("the route was %s, and is %s", first, renewed)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name := range r.secrets {
		if !strings.HasPrefix(name, "kubernetes/apps/tls/") {
			t.Errorf("%s has left Kubernetes, although no Ingress names it", name)
		}
	}
}
