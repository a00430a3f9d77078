package ingress

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"nodenet/internal/state"
	"nodenet/test/harness/needs"
)

// backendServer answers with a function, and is gone at the end of the test. The function gets no probes, which may
// come at any time once a sibling has failed.
func backendServer(t *testing.T, f http.HandlerFunc) (*httptest.Server, netip.AddrPort) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.UserAgent() != probeAgent {
			f(w, r)
		}
	}))
	t.Cleanup(srv.Close)
	return srv, netip.MustParseAddrPort(srv.Listener.Addr().String())
}

// gone is an address at which nobody listens.
func gone(t *testing.T) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), needs.Port(t))
}

// front is an ingress with the routes of a view.
func front(t testing.TB, v *state.View) (*Server, *site) {
	s := New(Options{})
	s.table.Store(newTable(v))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := &site{URL: "http://" + ln.Addr().String(), Listener: ln, server: s.serve(ln, false)}
	t.Cleanup(func() {
		srv.server.Close()
		s.table.Load().stopProbes()
	})
	return s, srv
}

// site is a port of an ingress.
type site struct {
	URL      string
	Listener net.Listener
	server   *portServer
}

// Close returns when all requests have ended.
func (s *site) Close() { s.server.Shutdown(context.Background()) }

// ask sends a request and returns the status and the body.
func ask(t *testing.T, srv *site, method, host, path string, body io.Reader, header ...string) (int, string, http.Header) {
	t.Helper()
	r, err := http.NewRequest(method, srv.URL+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	for i := 0; i < len(header); i += 2 {
		r.Header[header[i]] = []string{header[i+1]}
	}
	client := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	defer client.CloseIdleConnections()
	answer, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	b, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, string(b), answer.Header
}

// TestClientIsKnown: the backend learns the client's address, and not what the
// client says of itself.
func TestClientIsKnown(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		for name, v := range r.Header {
			if isForwarding(name) {
				fmt.Fprintf(w, "%s=%s\n", name, strings.Join(v, ","))
			}
		}
		fmt.Fprintln(w, r.Host, r.URL)
	})
	_, srv := front(t, view(t, [][2]string{{"a.example.com", "web"}}, service("web", 80, at)))
	status, body, _ := ask(t, srv, "GET", "A.example.com:8080", "/x%2Fy?a=b;c", nil, "X-Forwarded-For", "6.6.6.6", "X-Real-Ip", "6.6.6.6",
		"Forwarded", "for=6.6.6.6", "X_Forwarded_For", "6.6.6.6", "X-Forwarded-Prefix", "/evil")
	for _, want := range []string{"X-Forwarded-For=127.0.0.1\n", "X-Real-Ip=127.0.0.1\n", "X-Forwarded-Host=A.example.com:8080\n",
		"X-Forwarded-Proto=http\n", `Forwarded=for=127.0.0.1;host="A.example.com:8080";proto=http` + "\n", "A.example.com:8080 /x%2Fy?a=b;c\n"} {
		if !strings.Contains(body, want) {
			t.Errorf("backend did not get %q", want)
		}
	}
	if status != 200 || strings.Contains(body, "6.6.6.6") || strings.Contains(body, "evil") {
		t.Errorf("status %d, backend got:\n%s", status, body)
	}
}

// TestAnotherBackend: a request that no backend has begun to work on goes to the next one.
func TestAnotherBackend(t *testing.T) {
	_, ok := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s", r.Method, b)
	})
	var posts atomic.Int32
	_, dies := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			posts.Add(1)
		}
		c, _, _ := http.NewResponseController(w).Hijack()
		c.Close()
	})
	s, srv := front(t, view(t, [][2]string{{"/refuses", "refuses"}, {"/dies", "dies"}, {"/form", "dies"}, {"/gone", "gone"},
		{"/none", "none"}},
		service("refuses", 80, gone(t), gone(t), ok), service("dies", 80, dies, ok), service("gone", 80, gone(t)), service("none", 80)))
	for range 10 {
		if status, body, _ := ask(t, srv, "POST", "", "/refuses", strings.NewReader("hello")); status != 200 || body != "POST hello" {
			t.Fatalf("no connection to the others: %d %q", status, body)
		}
		if status, body, _ := ask(t, srv, "GET", "", "/dies", nil); status != 200 || body != "GET " {
			t.Fatalf("GET when the first closes the connection: %d %q", status, body)
		}
	}
	failed := 0
	for range 40 { // on a route that does not avoid the backend yet
		if status, _, _ := ask(t, srv, "POST", "", "/form", strings.NewReader("hello")); status == http.StatusBadGateway {
			failed++
		}
	}
	if failed == 0 || failed != int(posts.Load()) {
		t.Error("a POST that a backend had begun to read was sent again")
	}
	for path, want := range map[string]int{"/gone": 502, "/none": 503, "/nobody": 404, "/a/%2e%2e/none": 400} {
		if status, body, _ := ask(t, srv, "GET", "", path, nil); status != want {
			t.Errorf("%s: %d %q, want %d", path, status, body, want)
		}
	}
	tunnel := httptest.NewRecorder()
	if s.ServeHTTP(tunnel, httptest.NewRequest("CONNECT", "other.example.com:443", nil)); tunnel.Code != http.StatusMethodNotAllowed {
		t.Errorf("CONNECT: %d", tunnel.Code)
	}
}

// TestUpgrade: a WebSocket is a connection in both directions.
func TestUpgrade(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", "echo")
		w.WriteHeader(http.StatusSwitchingProtocols)
		c, b, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer c.Close()
		io.Copy(c, b)
	})
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
	r := bufio.NewReader(c)
	answer, err := http.ReadResponse(r, nil)
	if err != nil || answer.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("%v, %v", answer, err)
	}
	for _, size := range []int{5, waitBuffer - 1, 1 << 20, 5} { // each with a line break
		want := strings.Repeat("x", size) + "\n"
		go io.WriteString(c, want)
		if line, err := r.ReadString('\n'); err != nil || line != want {
			t.Fatalf("%d bytes came back as %d, %v", len(want), len(line), err)
		}
	}
	if err := c.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(r); err != nil || len(rest) != 0 {
		t.Errorf("after the end: %q, %v", rest, err)
	}
}

// TestEvents: what a backend sends in pieces arrives in pieces.
func TestEvents(t *testing.T) {
	next := make(chan bool)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for range next {
			fmt.Fprintln(w, "data: x")
			http.NewResponseController(w).Flush()
		}
	})
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	go func() { next <- true }()
	answer, err := http.Get(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	defer close(next)
	r := bufio.NewReader(answer.Body)
	for i := range 3 {
		if i > 0 {
			next <- true // the handler waits: the last event has gone out
		}
		if line, err := r.ReadString('\n'); err != nil || line != "data: x\n" {
			t.Fatalf("event %d: %q, %v", i, line, err)
		}
	}
}
