package ingress

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/memstore"
)

// TestRestart: a running request ends well, and one that comes while no process runs is
// answered by the next.
func TestRestart(t *testing.T) {
	began, end := make(chan bool), make(chan bool)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/long" {
			began <- true
			<-end
		}
		fmt.Fprint(w, "ok")
	})
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at))
	v.Rev = 1
	store := memstore.New(t)
	// The first process has its socket from one before: a free port could be somebody else's by now.
	before, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := netip.MustParseAddrPort(before.Addr().String()).Port()
	if err := store.Next("ingress-").Keep(fmt.Sprint("tcp-", port), before); err != nil {
		t.Fatal(err)
	}
	before.Close()
	run := func() (stop func()) {
		s := New(Options{Settings: Settings{HTTP: port}, Keeper: store.Next("ingress-")})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		s.Set(v.Rev, new(Planner).Plan(v))
		if err := s.Wait(t.Context(), v.Rev); err != nil {
			t.Fatal(err)
		}
		return func() { cancel(); <-done }
	}
	addr := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port).String()
	get := func(path string) string {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		fmt.Fprintf(c, "GET %s HTTP/1.0\r\n\r\n", path)
		b, _ := io.ReadAll(c)
		return string(b[max(0, len(b)-2):])
	}
	stop := run()
	long, next := make(chan string), make(chan string)
	go func() { long <- get("/long") }()
	select {
	case <-began:
	case got := <-long:
		t.Fatalf("the long request does not reach its backend: %q", got)
	}
	stopped := make(chan bool)
	go func() { stop(); close(stopped) }()
	end <- true
	if got := <-long; got != "ok" {
		t.Errorf("the running request: %q", got)
	}
	<-stopped
	go func() { next <- get("/") }()
	stop = run()
	if got := <-next; got != "ok" {
		t.Errorf("the request in between: %q", got)
	}
	stop()
}

// TestFirstRequest: a connection that was accepted before its port is closed gets its answer. Its client would not
// try again. One that stays silent holds nobody up for long.
func TestFirstRequest(t *testing.T) {
	const rest = " / HTTP/1.1\r\nHost: x\r\n\r\n"
	for request, want := range map[string]int{"GET" + rest: 404, "POST" + rest: 404, "": 0} {
		bubble.Test(t, func(t *testing.T) {
			ln := make(pipes)
			l := listener{server: New(Options{}).serve(ln, false)}
			c := ln.dial()
			defer c.Close()
			close(ln)
			synctest.Wait()
			got, began := make(chan int, 1), time.Now()
			time.AfterFunc(firstWait/2, func() { io.WriteString(c, request); got <- status(bufio.NewReader(c)) })
			l.end()
			if status := <-got; status != want || time.Since(began) >= closeWait {
				t.Errorf("%q: status %d after %s, want %d", request, status, time.Since(began), want)
			}
		})
	}
}

// TestDrain: it waits for what runs, WebSockets included, and new requests are answered.
func TestDrain(t *testing.T) {
	began, end := make(chan bool), make(chan bool)
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/long":
			began <- true
			<-end
		case "/socket":
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", "websocket")
			w.WriteHeader(http.StatusSwitchingProtocols)
			if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
				began <- true
				<-end
				c.Close()
			}
		}
	})
	s, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	s.Drain(t.Context()) // nothing runs
	for path, header := range map[string]string{"/long": "", "/socket": "Connection: Upgrade\r\nUpgrade: websocket\r\n"} {
		c, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n%s\r\n", path, header)
		<-began
		if n := s.Requests("default/web")[at.Addr()]; n != 1 {
			t.Errorf("%s: %d requests at the backend, want 1", path, n)
		}
		short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		if s.Drain(short); short.Err() == nil {
			t.Errorf("%s: not waited for", path)
		}
		cancel()
		drained := make(chan bool)
		go func() { s.Drain(t.Context()); close(drained) }()
		if status, _, _ := ask(t, srv, "GET", "", "/new", nil); status != http.StatusOK {
			t.Errorf("%s: a new request got status %d", path, status)
		}
		select {
		case <-drained:
			t.Errorf("%s: not waited for after a call that gave up", path)
		case <-time.After(50 * time.Millisecond):
		}
		end <- true
		c.Close()
		<-drained
		for len(s.Requests("default/web")) > 0 { // the new request may end later than its answer arrives
			time.Sleep(time.Millisecond)
		}
	}
}

// TestPortIsTaken: status and trace both show that another program has a port.
func TestPortIsTaken(t *testing.T) {
	other, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	defer other.Close()
	v := view(t, [][2]string{{"/", "web"}}, service("web", 80, at))
	s := New(Options{Settings: Settings{HTTP: at.Port()}})
	if _, err := s.apply(t.Context(), newTable(v), 0); err != nil {
		t.Fatal(err)
	}
	st, _ := s.Status()
	got, err := s.Trace(t.Context(), map[string][]string{"url": {"http://a.example.com/"}})
	if err != nil || st.Line().OK || !strings.Contains(st.Line().Error, "in use") || got.Problem != st.Line().Error {
		t.Errorf("status %+v, trace %+v, %v", st, got, err)
	}
}

// TestAddressIsTaken: status and trace show a service that has the node's own address and a port of the ingress.
func TestAddressIsTaken(t *testing.T) {
	at := netip.MustParseAddr("192.0.2.1")
	web := service("web", 443, netip.AddrPortFrom(at, 8443))
	web.Addresses = []netip.Addr{at}
	routes := view(t, [][2]string{{"/", "web"}}).Ingress
	v := state.NewView(state.View{Self: "self", Ingress: routes, Nodes: []state.NodeView{{ID: "self", Node: state.Node{Advertise: at}}}},
		nil, []*state.ServiceView{web})
	s := New(Options{Settings: Settings{HTTP: 80, HTTPS: 443}})
	s.table.Store(newTable(v))
	const want = "port 443: service web.default takes its connections at 192.0.2.1"
	got, err := s.Trace(t.Context(), map[string][]string{"url": {"https://a.example.com/"}})
	if st, _ := s.Status(); err != nil || st.Line().Error != want || got.Problem != want {
		t.Errorf("status %+v, trace %+v, %v", st, got, err)
	}
}
