package ingress

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"nodenet/spec"
)

// TestAccess: who may ask, how much they may send, and how long they wait.
func TestAccess(t *testing.T) {
	ended := make(chan bool)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if r.Header["Upgrade"] != nil {
			w.WriteHeader(http.StatusTeapot)
		}
		if r.URL.Path == "/slow" {
			<-ended
		}
	})
	t.Cleanup(func() { close(ended) })
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	v := view(t, [][2]string{{"/users", "web"}, {"/near", "web"}, {"/far", "web"}, {"/small", "web"}, {"/slow", "web"},
		{"/", "web"}}, service("web", 80, at))
	v.Ingress[0].Users = []string{"anna:" + string(hash)}
	v.Ingress[1].Clients = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	v.Ingress[2].Clients = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	v.Ingress[3].MaxUploadMB = 1
	v.Ingress[4].Timeout = spec.Duration(50 * time.Millisecond)
	s, srv := front(t, v)
	login := func(user, password string) []string {
		r, _ := http.NewRequest("GET", "/", nil)
		r.SetBasicAuth(user, password)
		return []string{"Authorization", r.Header.Get("Authorization")}
	}
	big := func() io.Reader { return io.LimitReader(zeros{}, 2<<20) }
	for _, tc := range []struct {
		path   string
		body   io.Reader
		header []string
		want   int
	}{
		{"/users", nil, nil, 401},
		{"/users", nil, login("anna", "wrong"), 401},
		{"/users", nil, login("", ""), 401},
		{"/users", nil, login("anna", "secret"), 200},
		{"/users", nil, login("anna", "secret"), 200},
		{"/near", nil, nil, 200},
		{"/far", nil, nil, 403},
		{"/far;x/a", nil, nil, 403},
		{"/;x/users", nil, nil, 403},
		{"/FAR/", nil, nil, 403},
		{"/a%5C..%5Cfar", nil, nil, 403},
		{"/Farm;x", nil, nil, 200},
		{"/near/A;x", nil, nil, 200},
		{"/", nil, []string{"Connection", "Upgrade", "Upgrade", "h2c"}, 200},
		{"/small", strings.NewReader("x"), nil, 200},
		{"/small", strings.NewReader(strings.Repeat("x", 2<<20)), nil, 413},
		{"/small", big(), nil, 413}, // of unknown length
		{"/slow", nil, nil, 504},
	} {
		if got, _, _ := ask(t, srv, "POST", "", tc.path, tc.body, tc.header...); got != tc.want {
			t.Errorf("%s %v: status %d, want %d", tc.path, tc.header, got, tc.want)
		}
	}
	s.logins.waiting.Add(mostLogins) // somebody guesses
	for password, want := range map[string]int{"wrong": 429, "secret": 200} {
		if got, _, _ := ask(t, srv, "GET", "", "/users", nil, login("anna", password)...); got != want {
			t.Errorf("password %s while many wait: status %d, want %d", password, got, want)
		}
	}
}

// TestDisguises: a request that a backend could take for one of a protected route does not pass by an open one.
func TestDisguises(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := view(t, [][2]string{{"admin.example.com", "web"}, {"/admin", "web"}, {"/", "web"}}, service("web", 80, at))
	v.Ingress[0].Clients = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	v.Ingress[1].Clients = v.Ingress[0].Clients
	_, srv := front(t, v)
	for _, tc := range []struct {
		target, host string
		want         int
	}{
		{"/", "my_host.example.com:80", 200},
		{"/", "[2001:db8::1]:80", 200},
		{"http://a.example.com", "admin.example.com", 200},
		{"http://admin.example.com", "a.example.com", 403},
		{"http://a.example.com/admin", "a.example.com", 403},
		{"/", "ADMIN.example.com.:", 403},
		{"x:http://a.example.com/admin", "a.example.com", 400},
		{"x:admin", "a.example.com", 400},
		{"/", "admin.example.com:80:80", 400},
		{"/", "admin.example.com:[", 400},
		{"/", "[admin.example.com]", 400},
		{"/", "admin.example.com..", 400},
		{"/", "admin.example.com,a.example.com", 400},
		{"/", "%61dmin.example.com", 400},
	} {
		const both = "GET %[1]s HTTP/1.1\r\nHost: %[2]s\r\n\r\nPOST %[1]s HTTP/1.1\r\nHost: %[2]s\r\nContent-Length: 1\r\n\r\nx"
		r := send(t, srv, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"+fmt.Sprintf(both, tc.target, tc.host))
		for _, want := range []int{200, tc.want, tc.want} { // by net/http, by package http1, by ReverseProxy
			if got := status(r); got != want {
				t.Errorf("%s at %s: status %d, want %d", tc.target, tc.host, got, want)
			}
		}
	}
}

// send writes requests to a new connection, and returns the answers.
func send(t *testing.T, srv *site, requests string) *bufio.Reader {
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	io.WriteString(c, requests)
	return bufio.NewReader(c)
}

// status reads an answer, or returns 0.
func status(r *bufio.Reader) int {
	answer, err := http.ReadResponse(r, nil)
	if err != nil {
		return 0
	}
	io.Copy(io.Discard, answer.Body)
	return answer.StatusCode
}

// TestLinkLocalClient: the zone of its address matters neither to the route nor to the backend.
func TestLinkLocalClient(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Forwarded-For")) })
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at))
	v.Ingress[0].Clients = []netip.Prefix{netip.MustParsePrefix("fe80::/10")}
	s, _ := front(t, v)
	w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
	r.RemoteAddr = "[fe80::1%eth0]:1234"
	if s.ServeHTTP(w, r); w.Body.String() != "fe80::1" {
		t.Errorf("status %d, %q", w.Code, w.Body)
	}
}

// TestTooLarge: a client learns at once that its upload is too large, though it has not finished.
func TestTooLarge(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at))
	v.Ingress[0].MaxUploadMB = 1
	_, srv := front(t, v)
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const n = 1<<20 + 1
	fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", n, make([]byte, n))
	_ = c.SetDeadline(time.Now().Add(unwantedWait / 2))
	if answer, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || answer.StatusCode != 413 || !answer.Close {
		t.Errorf("%v, %v", answer, err)
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// TestHeaders: what a route sets and removes, on both ways.
func TestHeaders(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "secret")
		fmt.Fprint(w, r.Host, r.Header["X-A"], r.Header["X-B"])
	})
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at))
	v.Ingress[0].RequestHeaders = []spec.Header{{Name: "x-a", Value: "new"}, {Name: "X-B"}, {Name: "Host", Value: "inner"}}
	v.Ingress[0].ResponseHeaders = []spec.Header{{Name: "Server"}, {Name: "X-C", Value: "c"}}
	_, srv := front(t, v)
	_, body, header := ask(t, srv, "GET", "a.example.com", "/", nil, "X-A", "old", "X-B", "old")
	if body != "inner[new] []" || header.Get("Server") != "" || header.Get("X-C") != "c" {
		t.Errorf("backend got %s, client %v", body, header)
	}
}

// TestSticky: a browser stays at its backend as long as that works.
func TestSticky(t *testing.T) {
	var at []netip.AddrPort
	var servers []*httptest.Server
	for i := range 3 {
		srv, a := backendServer(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, i) })
		at, servers = append(at, a), append(servers, srv)
	}
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at...))
	v.Ingress[0].Sticky = true
	_, srv := front(t, v)
	_, first, header := ask(t, srv, "GET", "", "/", nil)
	cookie, _, _ := strings.Cut(header.Get("Set-Cookie"), ";")
	for range 10 {
		if _, got, header := ask(t, srv, "GET", "", "/", nil, "Cookie", cookie); got != first || header.Get("Set-Cookie") != "" {
			t.Fatalf("backend %s with %q, before %s", got, header.Get("Set-Cookie"), first)
		}
	}
	servers[first[0]-'0'].Close()
	if status, got, header := ask(t, srv, "GET", "", "/", nil, "Cookie", cookie); status != 200 || got == first || header.Get("Set-Cookie") == "" {
		t.Errorf("after its end: %d from %s with %q", status, got, header.Get("Set-Cookie"))
	}
}

// TestPassThrough: the service's own certificate reaches the client; other names get ours.
func TestPassThrough(t *testing.T) {
	own := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "own") }))
	t.Cleanup(own.Close)
	_, at := backendServer(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ours") })
	v := view(t, [][2]string{{"mail.example.com", "mail"}, {"/", "web"}},
		service("mail", 443, gone(t), netip.MustParseAddrPort(own.Listener.Addr().String())), service("web", 80, at))
	v.Ingress[0].PassThrough = true
	addr, _ := secureFront(t, v)
	for name, want := range map[string]string{"mail.example.com": "own", "www.example.com": "ours"} {
		var cert *x509.Certificate
		transport := &http.Transport{TLSClientConfig: &tls.Config{ServerName: name, InsecureSkipVerify: true,
			VerifyConnection: func(s tls.ConnectionState) error { cert = s.PeerCertificates[0]; return nil }}}
		answer, err := (&http.Client{Transport: transport}).Get("https://" + addr)
		if err != nil {
			t.Fatal(err)
		}
		b, _ := io.ReadAll(answer.Body)
		answer.Body.Close()
		transport.CloseIdleConnections()
		if string(b) != want || cert == nil {
			t.Errorf("%s: answer by %q, want %q", name, b, want)
		}
	}
}

// TestPassThroughAndOtherRules: what else is declared holds beside pass_through.
func TestPassThroughAndOtherRules(t *testing.T) {
	own := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "own") }))
	t.Cleanup(own.Close)
	_, at := backendServer(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ours") })
	v := view(t, [][2]string{{"*.example.com", "mail"}, {"office.example.com", "mail"}, {"www.example.com/a", "web"}},
		service("mail", 443, netip.MustParseAddrPort(own.Listener.Addr().String())), service("web", 80, at))
	for i, clients := range []string{"127.0.0.0/8", "192.0.2.0/24"} {
		v.Ingress[i].PassThrough, v.Ingress[i].Clients = true, []netip.Prefix{netip.MustParsePrefix(clients)}
	}
	addr, _ := secureFront(t, v)
	for _, tc := range []struct{ what, name, host, want string }{
		{"an allowed client", "mail", "mail", "own"},
		{"another client", "office", "office", "no connection"},
		{"a name with routes of its own", "www", "www", "ours"},
		{"a request on the connection of another name", "www", "mail", "Misdirected Request\n"},
	} {
		r, _ := http.NewRequest("GET", "https://"+addr+"/a", nil)
		r.Host, r.Close = tc.host+".example.com", true
		config := &tls.Config{ServerName: tc.name + ".example.com", InsecureSkipVerify: true}
		got := []byte("no connection")
		if answer, err := (&http.Transport{TLSClientConfig: config}).RoundTrip(r); err == nil {
			got, _ = io.ReadAll(answer.Body)
			answer.Body.Close()
		}
		if string(got) != tc.want {
			t.Errorf("%s: %q, want %q", tc.what, got, tc.want)
		}
	}
}

// TestBalancer: only a balancer in front may say who the client is.
func TestBalancer(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Forwarded-For")) })
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at))
	for balancer, want := range map[string]string{"127.0.0.1/32": "203.0.113.7", "192.0.2.1/32": "400 Bad Request"} {
		s := New(Options{Settings: Settings{Balancers: []netip.Prefix{netip.MustParsePrefix(balancer)}}})
		s.table.Store(newTable(v))
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		srv := s.serve(ln, false)
		t.Cleanup(func() { srv.Close() })
		c, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(c, "PROXY TCP4 203.0.113.7 192.0.2.1 4711 80\r\nGET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
		if b, _ := io.ReadAll(c); !strings.Contains(string(b), want) {
			t.Errorf("balancer %s: %s", balancer, b)
		}
		c.Close()
	}
}

// TestTrace: the route of a URL, and why.
func TestTrace(t *testing.T) {
	at := netip.MustParseAddrPort("10.0.0.1:8080")
	s, _ := front(t, view(t, [][2]string{{"*.example.com/a", "web"}, {"b.example.com", "none"}}, service("web", 80, at), service("none", 80)))
	s.opt.HTTP, s.opt.HTTPS = 80, 443
	s.table.Load().find("x.example.com", "/a").ReplacePrefix = "/new"
	if got, err := s.Trace(t.Context(), map[string][]string{"url": {"x.example.com/a/b"}}); err != nil || got.Path != "/new/b" {
		t.Errorf("path of the service: %+v, %v", got, err)
	}
	for url, want := range map[string][4]string{
		"http://x.example.com/a/b": {"*.example.com/a", "*.example.com matches the host name, and no other route has a longer part of the path", "https://x.example.com/a/b", ""},
		"B.example.com":            {"b.example.com", "the host name matches", "", "service none.default has no ready backend"},
		"https://c.example.com/":   {"", "", "", "no route has this host name and path; 0 routes have the host name"},
	} {
		got, err := s.Trace(t.Context(), map[string][]string{"url": {url}})
		if err != nil || [4]string{got.Route, got.Why, got.Redirect, got.Problem} != want {
			t.Errorf("%s: %+v, %v", url, got, err)
		}
	}
	if _, err := s.Trace(t.Context(), map[string][]string{"url": {"ftp://x"}}); err == nil {
		t.Error("not a web address")
	}
}

// TestNoOtherPath: a backend finds no other path in a request than that by which it was routed.
func TestNoOtherPath(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.RequestURI, r.Header.Get("X-Original-Url"), r.Header.Get("X-Rewrite-Url"), r.Header.Get("Upgrade"))
	})
	v := view(t, [][2]string{{"/app", "web"}, {"/", "web"}}, service("web", 80, at))
	v.Ingress[0].StripPrefix = true
	_, srv := front(t, v)
	for path, want := range map[string]string{"//x/admin": "/x/admin", "///x//admin": "/x//admin", "/app//x/admin": "/x/admin",
		"//%2Fx": "/%2Fx"} {
		for _, method := range []string{"GET", "POST"} {
			if _, got, _ := ask(t, srv, method, "", path, nil, "X-Original-Url", "/admin", "X-Rewrite-Url", "/admin",
				"Connection", "Upgrade", "Upgrade", "H2C/1"); got != want {
				t.Errorf("%s %s: the backend gets %s, want %s", method, path, got, want)
			}
		}
	}
}
