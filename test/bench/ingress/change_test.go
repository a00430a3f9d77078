package ingress

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"nodenet/ingress"
	"nodenet/test/harness/needs"
)

// TestFiguresOfChange: the first request after the end of a backend, and after the tables name
// another one.
func TestFiguresOfChange(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-ingress-scale")
	}
	const port, changes = 15410, 100
	s := ingress.New(ingress.Options{Settings: ingress.Settings{HTTP: port}})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- s.Run(ctx) }()
	defer func() { stop(); <-ended }()
	backend := func(name string) (*httptest.Server, uint16) {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, name) }))
		return srv, netip.MustParseAddrPort(srv.Listener.Addr().String()).Port()
	}
	ask := func() string {
		answer, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/", port))
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		b, _ := io.ReadAll(answer.Body)
		return string(b)
	}
	var dies, moves []float64 // in ms
	rev := uint64(0)
	set := func(ports ...uint16) {
		rev++
		s.Set(rev, new(ingress.Planner).Plan(viewOf(rev, ports...)))
	}
	for range changes {
		a, atA := backend("a")
		b, atB := backend("b")
		set(atA)
		if err := s.Wait(ctx, rev); err != nil {
			t.Fatal(err)
		}
		ask() // there are connections

		began := time.Now()
		for set(atB); ask() != "b"; {
		}
		moves = append(moves, ms(time.Since(began)))

		set(atA, atB)
		if err := s.Wait(ctx, rev); err != nil {
			t.Fatal(err)
		}
		ask()
		a.Close()
		began = time.Now()
		if got := ask(); got != "b" {
			t.Errorf("answer %q after the end of a backend", got)
		}
		dies = append(dies, ms(time.Since(began)))
		b.Close()
	}
	for what, took := range map[string][]float64{"the tables name another backend": moves, "a backend has ended": dies} {
		t.Logf("| %s, first request | median %.2f ms | 99 of 100 within %.2f ms |", what, median(took), percentile(took, 0.99))
	}
}

func ms(d time.Duration) float64 { return d.Seconds() * 1000 }
