package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	proxy "nodenet/ingress"
	"nodenet/spec"
)

// site is a real ingress for the routes of a rig. Its backends are on loopback, and its client is not trusted.
type site struct {
	*rig
	server   *proxy.Server
	revision uint64
	ports    map[uint16]net.Listener
	backends map[string]*httptest.Server // by service
	own      tls.Certificate
}

func newSite(t *testing.T) *site {
	s := &site{rig: newIngressRig(t, ""), ports: map[uint16]net.Listener{}, backends: map[string]*httptest.Server{}}
	for _, port := range []uint16{80, 443} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ln.Close() })
		s.ports[port] = ln
	}
	for _, name := range []string{"web", "secure", solverService} {
		b := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, "%s %s %s forwarded=%t", name, r.Proto, r.URL.Path, r.Header.Get("X-Forwarded-For") != "")
		}))
		if name == "secure" {
			b.EnableHTTP2 = true
			b.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
			b.StartTLS()
			s.own = b.TLS.Certificates[0]
		} else {
			b.Config.Protocols = new(http.Protocols)
			b.Config.Protocols.SetHTTP1(true)
			b.Config.Protocols.SetUnencryptedHTTP2(true)
			b.Start()
		}
		t.Cleanup(b.Close)
		s.backends[name+".apps"] = b
	}
	s.server = proxy.New(proxy.Options{Settings: proxy.Settings{HTTP: 80, HTTPS: 443}, Certificates: s,
		Listen: func(port uint16) (net.Listener, error) { return s.ports[port], nil }})
	t.Cleanup(s.watcher.start(t.Context(), func(ctx context.Context) { _ = s.server.Run(ctx) }))
	return s
}

func (s *site) Get(context.Context, *spec.IngressRoute, netip.Addr) (*tls.Certificate, error) {
	return &s.own, nil
}
func (s *site) HTTPChallenge(context.Context, string, string) (string, bool)   { return "", false }
func (s *site) TLSChallenge(context.Context, string) (*tls.Certificate, error) { return nil, io.EOF }

// serve gives the ingress the routes, once one matches a pattern.
func (s *site) serve(pattern string) {
	s.t.Helper()
	s.await(pattern, s.routes)
	plan := new(proxy.Planner).Plan(s.View())
	for i, r := range plan.Routes {
		if b := s.backends[r.Service]; b != nil {
			addr := netip.MustParseAddrPort(b.Listener.Addr().String())
			plan.Routes[i].Target = proxy.Target{Backends: [][]proxy.Backend{{{Addr: addr, Weight: 1}}}}
		}
	}
	s.revision++
	s.server.Set(s.revision, plan)
	if err := s.server.Wait(s.t.Context(), s.revision); err != nil {
		s.t.Fatal(err)
	}
}

// want sends "METHOD URL [HEADER=VALUE...]", and looks for a text in the response. It follows no redirect.
func (s *site) want(request, want string) {
	s.t.Helper()
	words := strings.Fields(request)
	q, _ := http.NewRequestWithContext(s.t.Context(), words[0], words[1], nil)
	for _, header := range words[2:] {
		name, value, _ := strings.Cut(header, "=")
		q.Header.Set(name, value)
	}
	port := map[string]uint16{"http": 80, "https": 443}[q.URL.Scheme]
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, s.ports[port].Addr().String())
		}}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(q)
	if err != nil {
		s.t.Fatalf("%s: %v", request, err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	if got := fmt.Sprintf("%d %s %v", response.StatusCode, body, response.Header); !strings.Contains(got, want) {
		s.t.Errorf("%s: got %s, want %s", request, got, want)
	}
}

// The objects of cert-manager 1.21.
const (
	solverService = "cm-acme-http-solver-qb8w6"
	tokenPath     = "/.well-known/acme-challenge/AK94LF_RCdMq_yriPKU7IlAdxPclVzNmIAxpIfEkX-c"
	toSolver      = `{service: {name: ` + solverService + `, port: {number: 8089}}}`
	solved        = "200 " + solverService + " HTTP/1.1 " + tokenPath
	withTLS       = "tls: [{hosts: [a.example.com], secretName: tls}]"
)

// solver returns its Ingress. An issuer's class becomes an annotation, and its ingressClassName a field.
func solver(host, annotation, field, pathType string) string {
	return fmt.Sprintf(`metadata: {labels: {acme.cert-manager.io/http01-solver: "true"},
		annotations: {%swhitelist-source-range: "0.0.0.0/0,::/0", %s}},
		spec: {rules: [{host: %s, http: {paths: [{path: %s, pathType: %s, backend: %s}]}}], %s}`,
		nginx, annotation, host, tokenPath, pathType, toSolver, field)
}

func TestSolverBesideOtherIngresses(t *testing.T) {
	s := newSite(t)
	s.api.put("ingressclasses", "internal", privateClass)
	for name, c := range map[string]struct{ class, annotations, want string }{
		"redirects": {"nodenet", "", "200 web"},
		"closed":    {"nodenet", nginx + "auth-url: x", "403"},
		"limited":   {"nodenet", officeOnly, "403"},
		"private":   {"internal", "", "403"},
		"pattern":   {"nodenet", officeOnly + ", " + nginx + "rewrite-target: /$1", "403"},
		"passed":    {"nodenet", nginx + `ssl-passthrough: "true"`, "200 secure"},
	} {
		host := name + ".example.com"
		text := inClass(c.class, ingressJSON(c.annotations, host, "/", "Prefix", "tls: [{secretName: tls}]"))
		own := solver(host, "", "ingressClassName: nodenet", "Exact")
		switch name {
		case "pattern":
			text = strings.Replace(text, `path: "/"`, `path: "/(.*)"`, 1)
		case "passed":
			text = strings.Replace(text, "name: web", "name: secure", 1)
		case "closed":
			own = solver(host, annotationClass+": nodenet", "", "ImplementationSpecific")
		}
		s.api.put("ingresses", "apps/"+name, text)
		s.api.put("ingresses", "apps/cm-acme-http-solver-"+name, own)
		s.serve(host + "/.well-known")
		s.want("GET http://"+host+tokenPath, solved)
		s.want("GET https://"+host+"/", c.want)
		s.want("GET https://"+host+"/.well-known/acme-challenge/other", c.want)
	}
}

func TestSolverInPlace(t *testing.T) {
	s := newSite(t)
	edited := func(annotations string) string {
		text := ingressJSON("cert-manager.io/issuer: ca, "+annotations, "a.example.com", "/", "Prefix", withTLS)
		return strings.Replace(text, "paths: [", "paths: [{path: "+tokenPath+", pathType: Exact, backend: "+toSolver+"}, ", 1)
	}
	s.api.put("ingresses", "apps/i", edited(nginx+"auth-type: basic, "+nginx+"rewrite-target: /x, "+
		nginx+"backend-protocol: HTTPS"))
	s.serve("well-known")
	s.want("GET http://a.example.com"+tokenPath, solved)
	s.want("GET https://a.example.com/", "403")
	s.await("names the Secret apps/tls, which does not exist.*wait for cert-manager", s.problems)

	// With issue-temporary-certificate, the Secret comes before the challenge is solved.
	s.api.put("secrets", "apps/tls", tlsSecret(t, "a.example.com"))
	s.api.put("ingresses", "apps/i", edited(nginx+`force-ssl-redirect: "true"`))
	s.serve("(?s)a.example.com web.*certificate kubernetes/apps/tls/")
	s.want("GET http://a.example.com"+tokenPath, solved)
	s.want("GET http://a.example.com/", "308")

	s.api.put("ingresses", "apps/i", edited(officeOnly))
	s.serve("client")
	s.want("GET http://a.example.com"+tokenPath, "403")
	s.await("notice: Ingress apps/i serves an HTTP-01 challenge only to some clients", s.problems)

	// The path alone opens nothing.
	s.api.put("ingresses", "apps/i", ingressJSON(nginx+"auth-type: basic", "a.example.com", tokenPath, "Exact", ""))
	s.serve("^[^\n]* closed$")
}

func TestRequestsByAnnotations(t *testing.T) {
	s := newSite(t)
	const grpc = " Content-Type=application/grpc"
	for i, c := range []struct{ annotations, service, request, want string }{
		{nginx + "whitelist-source-range: 127.0.0.1", "web", "GET http://HOST/", "200 web"},
		{nginx + "denylist-source-range: 127.0.0.0/8", "web", "GET http://HOST/", "403"},
		{nginx + `denylist-source-range: "192.0.2.1,2001:db8::1"`, "web", "GET http://HOST/", "200 web"},
		{nginx + "backend-protocol: HTTPS", "secure", "GET http://HOST/", "200 secure HTTP/1.1 / forwarded=true"},
		{nginx + "backend-protocol: GRPC", "web", "POST https://HOST/a.B/C" + grpc, "200 web HTTP/2.0"},
		{nginx + "backend-protocol: GRPCS", "secure", "POST https://HOST/a.B/C" + grpc, "200 secure HTTP/2.0"},
		{nginx + `ssl-passthrough: "true"`, "secure", "GET https://HOST/", "200 secure HTTP/2.0 / forwarded=false"},
		{nginx + `enable-cors: "true"`, "web", "GET http://HOST/ Origin=https://b.example.org", "Allow-Origin:[*]"},
		{nginx + `enable-cors: "true", ` + nginx + `cors-max-age: "60"`, "web",
			"OPTIONS http://HOST/ Origin=https://b.example.org Access-Control-Request-Method=PUT",
			"Allow-Methods:[GET,PUT,POST,DELETE,PATCH,OPTIONS] Access-Control-Allow-Origin:[*] Access-Control-Max-Age:[60]"},
		{traefik + `router.entrypoints: "web,websecure"`, "web", "GET http://HOST/", "200 web"},
		{traefik + "router.entrypoints: websecure", "web", "GET http://HOST/", "308"},
		{traefik + "router.entrypoints: lan", "web", "GET https://HOST/", "403"},
	} {
		host := fmt.Sprintf("site%d.example.com", i)
		text := strings.Replace(ingressJSON(c.annotations, host, "/", "Prefix", ""), "name: web", "name: "+c.service, 1)
		s.api.put("ingresses", "apps/"+host, text)
		s.serve(host)
		s.want(strings.Replace(c.request, "HOST", host, 1), c.want)
	}
}
