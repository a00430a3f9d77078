package ingress

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A backend that has too much of the capacity for an ejection still loses its requests while it fails probes.
func TestEjectionsCountWeights(t *testing.T) {
	withFarm(t, "the heavy one of two", 2, func(f *farm) {
		heavy := f.backends[0]
		heavy.weight = 3
		f.route = func(r *spec.IngressRoute) { r.Sticky = true }
		f.plan()
		heavy.breaks(hangs)
		session := load{visit{method: http.MethodGet, path: "/page", cookie: heavy.addr}, 1, 100 * time.Millisecond}
		f.run(session, 15*time.Second)
		if lost, _ := f.run(session, time.Minute); lost > 0 || f.ejections() > 0 {
			f.t.Errorf("%d requests were lost, with %d ejections", lost, f.ejections())
		}
		st, _ := f.Status()
		if !slices.ContainsFunc(st.Problems, func(p api.Problem) bool { return strings.Contains(p.Text, "10.0.0.1:80 of x.test is avoided") }) {
			f.t.Errorf("status has %+v", st.Problems)
		}
		heavy.recovers()
		time.Sleep(firstBackoff + probeWait)
		before := heavy.got.Load()
		if _, sent := f.run(session, time.Second); int(heavy.got.Load()-before) != sent {
			f.t.Errorf("after its recovery it got %d of %d requests", heavy.got.Load()-before, sent)
		}
	})
	withFarm(t, "two light ones of three", 3, func(f *farm) {
		f.backends[2].weight = 2
		f.plan()
		f.backends[0].breaks(hangs)
		f.backends[1].breaks(hangs)
		f.run(load{postForm, 0, 100 * time.Millisecond}, 15*time.Second)
		f.wantEjected("with half of the weight", f.backends[0], f.backends[1])
	})
}

func TestAvoidedBackendsCountAsTaken(t *testing.T) {
	withFarm(t, "of four", 4, func(f *farm) {
		traffic := load{postForm, 0, 100 * time.Millisecond}
		avoid := func(n int) {
			f.service = func(s *state.ServiceView) {
				for i := range n {
					s.Backends[3-i].PathFault = "it loses packets"
				}
			}
			f.plan()
		}
		avoid(1)
		f.backends[0].breaks(hangs)
		f.run(traffic, 15*time.Second)
		f.wantEjected("beside one that is avoided", f.backends[0])
		want := []Ejection{{Service: "default/web", Route: "x.test", Addr: f.backends[0].addr,
			Why: "it failed probes to which another backend responded: no response within 2s"}}
		if diff := cmp.Diff(want, f.Ejections(), cmp.Comparer(func(a, b Ejection) bool { return a == b })); diff != "" {
			f.t.Errorf("ejections (-want +got):\n%s", diff)
		}
		avoid(2)
		if f.run(traffic, 15*time.Second); len(f.Ejections()) > 0 {
			f.t.Errorf("beside two that are avoided: %+v", f.Ejections())
		}
	})
}

func TestDrainOutranksEjection(t *testing.T) {
	withFarm(t, "the ready ones hang in turn", 3, func(f *farm) {
		f.service = func(s *state.ServiceView) {
			s.Backends[2].Ready = false
			s.Backends[2].Draining = true
		}
		f.plan()
		for _, b := range f.backends[:2] {
			b.breaks(hangs)
			f.run(load{getPage, 0, 100 * time.Millisecond}, 15*time.Second)
			f.wantEjected("after 15 seconds", f.backends[0])
		}
		if n := f.backends[2].got.Load() + f.backends[2].probes.Load(); n > 0 {
			f.t.Errorf("the draining backend got %d requests", n)
		}
	})
}

// Probes that began in the outage never get a response here, and must not keep their backends out of use.
func TestSharedFaultEjectsNothing(t *testing.T) {
	for name, shared := range map[string]fault{"hang": hangs, "reset": resets} {
		for _, lasts := range []time.Duration{2 * time.Second, 5 * time.Second, 7 * time.Second, 40 * time.Second} {
			withFarm(t, name+" for "+lasts.String(), 3, func(f *farm) {
				traffic := load{postForm, 0, 50 * time.Millisecond}
				f.run(traffic, time.Second)
				for _, b := range f.backends {
					b.breaks(shared)
				}
				time.AfterFunc(lasts, func() {
					for _, b := range f.backends {
						b.recovers()
					}
				})
				f.run(traffic, lasts+2*probeWait)
				for _, b := range f.backends {
					b.got.Store(0)
				}
				_, sent := f.run(load{postForm, 0, 10 * time.Millisecond}, 2*time.Second)
				for _, b := range f.backends {
					if int(b.got.Load()) < sent/10 || f.ejections() > 0 {
						f.t.Errorf("afterwards %s got %d of %d requests, with %d ejections", b.addr, b.got.Load(), sent, f.ejections())
					}
				}
			})
		}
	}
}
