package lb

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// walked counts the walks of a table, and the CPU time that they take.
type walked struct {
	tracked
	each  time.Duration
	walks int
}

func (w *walked) cpu() time.Duration { return time.Duration(w.walks) * w.each }

func (w *walked) Delete(proto uint8, to netip.AddrPort, stale func(dst, backend netip.AddrPort) bool) (int, error) {
	w.walks++
	return w.tracked.Delete(proto, to, stale)
}

func (w *walked) EndTCP(to netip.AddrPort, bits uint32, stale FlowFilter) (int, Prompt, error) {
	w.walks++
	return w.tracked.EndTCP(to, bits, stale)
}

func (w *walked) DeleteUnanswered(uint8, netip.AddrPort, func(_, _ netip.AddrPort) bool) (int, error) {
	w.walks++
	return 0, nil
}

// balancing returns a function that applies a service, or none, and lets some time pass.
func (w *walked) balancing(t *testing.T) func(*state.ServiceView, time.Duration) {
	t.Helper()
	b, err := New(Options{Kernel: newFake(), Conntrack: w, Loopback: deaf{}})
	if err != nil {
		t.Fatal(err)
	}
	b.scans.clock = w.cpu
	b.rebalances.clock = w.cpu
	var rev uint64
	return func(s *state.ServiceView, lasts time.Duration) {
		t.Helper()
		var list []*state.ServiceView
		if s != nil {
			list = append(list, s)
		}
		rev++
		want := &desired{state.NewView(state.View{Rev: rev, Self: selfID}, nil, list), testLocal()}
		if err := b.apply(want); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(lasts); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			b.forgetLater(&want.l)
			b.followUp(&want.l)
		}
	}
}

const firstBackend, secondBackend = "10.244.0.2:53", "10.244.0.3:53"

func TestWalksOfOneChange(t *testing.T) {
	failed := func(s *state.ServiceView) {
		s.Backends[0].Ready = false
		s.Backends[0].Failed = true
	}
	silent := func(s *state.ServiceView) { s.Backends[0].Ready = false }
	for _, tt := range []struct {
		name, proto string
		change      func(*state.ServiceView)
		walks       int
	}{
		{"a TCP backend fails", "tcp", failed, 1},
		{"a TCP backend falls silent", "tcp", silent, 1},
		{"a UDP backend fails", "udp", failed, 1},
	} {
		bubble.Test(t, func(t *testing.T) {
			healthy := func() *state.ServiceView { return svc("s", "10.96.1.30", tt.proto, 53, 0, firstBackend, secondBackend) }
			w := new(walked)
			set := w.balancing(t)
			set(healthy(), time.Minute)
			w.walks = 0
			set(with(healthy(), tt.change), time.Minute)
			set(healthy(), time.Minute)
			if w.walks != tt.walks {
				t.Errorf("%s and returns: %d walks, want %d", tt.name, w.walks, tt.walks)
			}
		})
	}
}

// Each change of a UDP backend made kube-proxy read the whole table (kubernetes/kubernetes#129982), which delayed its
// rules (kubernetes/kubernetes#135323).
func TestWalksAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const (
			toFirst  = "udp 10.96.1.30:53 " + firstBackend
			toSecond = "udp 10.96.1.30:53 " + secondBackend
		)
		udp := func(backends ...string) *state.ServiceView { return svc("u", "10.96.1.30", "udp", 53, 0, backends...) }
		w := &walked{each: 200 * time.Millisecond}
		set := w.balancing(t)
		set(udp(firstBackend, secondBackend), time.Minute)

		w.walks = 0
		for range 300 {
			set(udp(secondBackend), 100*time.Millisecond)
			set(udp(firstBackend, secondBackend), 100*time.Millisecond)
		}
		if most := time.Minute/scanShare + scanBurst + w.each; w.cpu() > most {
			t.Errorf("a minute of flapping takes %v in %d walks, want at most %v", w.cpu(), w.walks, most)
		}

		left := func(when string, want ...string) {
			t.Helper()
			if diff := cmp.Diff(want, w.left()); diff != "" {
				t.Errorf("flows left %s (-want +got):\n%s", when, diff)
			}
		}
		exhaust := func() {
			set(udp(firstBackend, secondBackend), time.Minute)
			set(udp(secondBackend), 0)
			set(udp(firstBackend, secondBackend), 0)
			w.track(toFirst, toSecond)
		}
		exhaust()
		all := w.left()
		set(udp(secondBackend), 0)
		left("while the walk waits", all...)
		set(udp(secondBackend), maxScanDelay)
		left("after it", all[1])

		exhaust()
		set(udp(secondBackend), 0)
		set(udp(firstBackend, secondBackend), maxScanDelay)
		left("after the backend has returned in time", all...)

		exhaust()
		set(udp(firstBackend+"!", secondBackend+"!"), 0)
		set(nil, 0)
		left("without the service")
	})
}
