package ingress

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// oneWorker serves one request at a time, also after its client has left. The front page takes a while.
func oneWorker(frontPage time.Duration) fault {
	worker := make(chan struct{}, 1)
	return func(r *http.Request) {
		worker <- struct{}{}
		if r.URL.Path == "/" {
			time.Sleep(frontPage)
		}
		<-worker
	}
}

func (f *farm) probed() (n int) {
	for _, b := range f.backends {
		n += int(b.probes.Load())
	}
	return n
}

// visitFrontPage requests / once, beside a minute of other requests. It returns how many of those were lost.
func (f *farm) visitFrontPage() (lost int) {
	var visitor sync.WaitGroup
	defer visitor.Wait()
	visitor.Go(func() {
		time.Sleep(time.Second)
		f.send(visit{method: http.MethodGet, path: "/", patience: time.Minute})
	})
	lost, _ = f.run(load{visit{method: http.MethodGet, path: "/page", patience: time.Minute}, 0, 100 * time.Millisecond}, time.Minute)
	return lost
}

// Probes wait for the same workers as clients, see https://github.com/CounterpartyXCP/counterparty-core/issues/3460.
func TestSlowPageCausesFewProbes(t *testing.T) {
	for _, row := range []struct {
		page         time.Duration
		size, probes int
	}{{1500 * time.Millisecond, 2, 1}, {3 * time.Second, 2, 1}, {3 * time.Second, 5, 1}, {10 * time.Second, 5, 2}} {
		withFarm(t, fmt.Sprintf("%s on %d backends", row.page, row.size), row.size, func(f *farm) {
			for _, b := range f.backends {
				b.breaks(oneWorker(row.page))
			}
			if lost := f.visitFrontPage(); lost > 0 || f.probed() > row.probes {
				f.t.Errorf("one visit caused %d probes, want at most %d; %d requests were lost", f.probed(), row.probes, lost)
			}
			for range 15 {
				f.visitFrontPage()
			}
			if f.probed() > row.size*row.probes || f.ejections() > 0 {
				f.t.Errorf("16 visits caused %d probes and %d ejections", f.probed(), f.ejections())
			}
		})
	}
}

// The backoff after a slow probe delays an ejection, but requests avoid the backend meanwhile.
func TestHangAfterSlowProbe(t *testing.T) {
	withFarm(t, "a pause, and then a hang", 2, func(f *farm) {
		broken := f.backends[0]
		traffic := load{postForm, 0, 25 * time.Millisecond}
		resumes := time.Now().Add(3 * time.Second)
		broken.breaks(func(*http.Request) { time.Sleep(time.Until(resumes)) })
		f.run(traffic, 10*time.Second)
		broken.breaks(hangs)
		if lost, sent := f.run(traffic, 30*time.Second); lost > 30 {
			f.t.Errorf("%d of %d requests were lost", lost, sent)
		}
		if f.ejections() == 0 {
			f.t.Error("it was not ejected")
		}
	})
}

// In https://github.com/weibocom/nginx-upsync-module/issues/56, each worker of the proxy sent its own checks.
func TestRoutesShareProbes(t *testing.T) {
	withFarm(t, "nine routes to a backend that hangs", 2, func(f *farm) {
		for i := range 8 {
			f.hosts = append(f.hosts, fmt.Sprintf("x%d.test", i))
		}
		f.plan()
		var open, overlaps atomic.Int64
		f.backends[0].breaks(func(r *http.Request) {
			if r.UserAgent() == probeAgent {
				defer open.Add(-1)
				time.Sleep(time.Millisecond) // for the handler of a closed connection to return
				if open.Add(1) > 1 {
					overlaps.Add(1)
				}
			}
			hangs(r)
		})
		var clients sync.WaitGroup
		for i, host := range append(f.hosts, "x.test") {
			clients.Go(func() {
				time.Sleep(time.Duration(i) * 130 * time.Millisecond)
				f.run(load{visit{method: http.MethodGet, path: "/page", host: host}, 1, 100 * time.Millisecond}, 20*time.Second)
			})
		}
		clients.Wait()
		if n := len(f.table.Load().ejections()); n != 9 || overlaps.Load() > 0 {
			f.t.Errorf("%d routes have ejected it, and %d of %d probes overlapped", n, overlaps.Load(), f.probed())
		}
	})
}

func TestProbeFollowsCheck(t *testing.T) {
	for want, check := range map[string]spec.Probe{
		"10.0.0.1:80 /healthz?full=1": {Type: spec.CheckHTTP, Path: "/healthz?full=1"},
		"shop.test /up":               {Type: spec.CheckHTTP, Path: "/up", Host: "shop.test", Port: 9090},
		"x.test /":                    {Type: spec.CheckTCP},
	} {
		withFarm(t, want, 2, func(f *farm) {
			f.service = func(s *state.ServiceView) { s.Probe = &check }
			f.plan()
			f.backends[0].breaks(func(r *http.Request) {
				if got := r.Host + " " + r.RequestURI; r.UserAgent() == probeAgent && got != want {
					f.t.Errorf("the probe is for %s", got)
				}
				hangs(r)
			})
			f.run(load{getPage, 1, 100 * time.Millisecond}, 15*time.Second)
			f.wantEjected("after 15 seconds", f.backends[0])
		})
	}
}
