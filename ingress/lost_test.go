package ingress

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"nodenet/internal/state"
	"nodenet/test/harness/needs"
)

// TestNothingIsLost: under load, no request fails while routes come and go, and backends come, drain and
// end. Of two backends that end without a word, one at a time, no GET is lost.
func TestNothingIsLost(t *testing.T) {
	s := New(Options{Settings: Settings{HTTP: needs.Port(t)}})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- s.Run(ctx) }()
	defer func() { stop(); <-ended }()

	var rev uint64
	set := func(routes [][2]string, services ...*state.ServiceView) {
		t.Helper()
		v := view(t, routes, services...)
		rev++
		v.Rev = rev
		s.Set(v.Rev, new(Planner).Plan(v))
		if err := s.Wait(ctx, rev); err != nil {
			t.Fatal(err)
		}
		if problem, _ := s.closed(s.opt.HTTP); problem != "" {
			t.Fatal(problem)
		}
	}
	backend := func() (*httptest.Server, netip.AddrPort) {
		return backendServer(t, func(w http.ResponseWriter, r *http.Request) {
			b, _ := io.ReadAll(r.Body)
			fmt.Fprint(w, r.Method, string(b))
		})
	}
	drains := func(web *state.ServiceView, i int) *state.ServiceView {
		web.Backends[i].Ready, web.Backends[i].Draining = false, true
		return web
	}
	old, at := backend()
	first, a := backend()
	second, b := backend()
	set([][2]string{{"/", "web"}, {"/sudden", "sudden"}}, service("web", 80, at), service("sudden", 80, a, b))

	var load sync.WaitGroup
	var done atomic.Int64
	over := make(chan bool)
	for i := range 8 {
		method, path := []string{"GET", "POST"}[i%2], []string{"/", "/", "/x", "/sudden"}[i/2]
		if path == "/sudden" {
			method = "GET"
		}
		load.Go(func() {
			client := &http.Client{Transport: &http.Transport{}}
			defer client.CloseIdleConnections()
			for n := 0; ; n++ {
				select {
				case <-over:
					return
				default:
				}
				text := ""
				if method == "POST" {
					text = fmt.Sprint(n)
				}
				r, err := http.NewRequest(method, fmt.Sprintf("http://127.0.0.1:%d%s", s.opt.HTTP, path), strings.NewReader(text))
				if err != nil {
					t.Error(err)
					return
				}
				answer, err := client.Do(r)
				if err != nil {
					t.Errorf("%s %s: %v", method, path, err)
					return
				}
				got, err := io.ReadAll(answer.Body)
				answer.Body.Close()
				if string(got) != method+text || err != nil {
					t.Errorf("%s %s: %s %q, %v", method, path, answer.Status, got, err)
					return
				}
				done.Add(1)
			}
		})
	}
	for i := range 20 {
		for before := done.Load(); done.Load() < before+50 && !t.Failed(); { // the load goes on
		}
		next, to := backend()
		both := func() *state.ServiceView { return service("web", 80, at, to) }
		sudden := service("sudden", 80, a, b)
		routes := [][2]string{{"/", "web"}, {"/sudden", "sudden"}}
		if i%2 == 0 {
			routes = append(routes, [2]string{"/x", "web"}, [2]string{fmt.Sprintf("host%d.example.com", i), "web"})
		}
		set(routes, both(), sudden)
		set(routes, drains(both(), 0), sudden)
		s.Drain(ctx) // like an operator, who waits until the backend has no more requests
		old.Close()
		set(routes, service("web", 80, to), sudden)
		old, at = next, to

		// One of the others ends while it has requests. The tables learn it later.
		first.CloseClientConnections()
		first.Close()
		first, a = second, b
		second, b = backend()
		set(routes, service("web", 80, at), service("sudden", 80, a, b))
	}
	close(over)
	load.Wait()
}
