package ingress

import (
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

const hashedClients = 400

func nthClient(i int) netip.Addr { return netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}) }

// backendOf sends a request, and returns the first backend that got it.
func (f *farm) backendOf(v visit) *farmBackend {
	for _, b := range f.backends {
		b.got.Store(0)
	}
	f.send(v)
	return f.backends[slices.IndexFunc(f.backends, func(b *farmBackend) bool { return b.got.Load() > 0 })]
}

// assignment returns the backend of each client.
func (f *farm) assignment() (to []*farmBackend) {
	for i := range hashedClients {
		to = append(to, f.backendOf(visit{method: http.MethodGet, path: "/page", client: nthClient(i)}))
	}
	return to
}

func count(to []*farmBackend, b *farmBackend) int {
	return len(slices.DeleteFunc(slices.Clone(to), func(o *farmBackend) bool { return o != b }))
}

func TestBalanceByClient(t *testing.T) {
	for _, balance := range []string{spec.BalanceSource, spec.BalanceMaglev} {
		withFarm(t, balance, 3, func(f *farm) {
			f.service = func(s *state.ServiceView) { s.Balance = balance }
			f.backends[0].weight = 2
			f.plan()
			first := f.assignment()
			if n := count(first, f.backends[0]); n < hashedClients*4/10 || n > hashedClients*6/10 {
				f.t.Errorf("half of the weight got %d of %d clients", n, hashedClients)
			}
			slices.Reverse(f.backends)
			f.plan()
			if !slices.Equal(first, f.assignment()) {
				f.t.Error("clients have changed their backends")
			}

			broken := first[0]
			broken.breaks(hangs)
			f.run(load{visit{method: http.MethodGet, path: "/page", client: nthClient(0)}, 1, 0}, 10*time.Second)
			f.wantEjected("after ten seconds", broken)
			for i, now := range f.assignment() {
				if now == broken || now != first[i] && first[i] != broken {
					f.t.Errorf("client %d went from %s to %s", i, first[i].addr, now.addr)
				}
			}
		})
	}
}

func TestHashedClientsLeaveBackendThatPassesProbes(t *testing.T) {
	withFarm(t, "only real requests hang", 3, func(f *farm) {
		f.service = func(s *state.ServiceView) { s.Balance = spec.BalanceSource }
		f.plan()
		traffic := load{visit{method: http.MethodGet, path: "/page", client: nthClient(0)}, 0, 50 * time.Millisecond}
		broken := f.backendOf(traffic.visit)
		broken.breaks(exceptRoot(hangs))
		f.run(traffic, 30*time.Second)
		if lost, sent := f.run(traffic, time.Minute); f.ejections() == 0 || lost*100 >= sent {
			f.t.Errorf("%d of %d requests were lost, with %d ejections", lost, sent, f.ejections())
		}
	})
}

// See https://github.com/kubernetes/kubernetes/issues/36415, where all clients of a proxy had one backend.
func TestBalanceBehindProxy(t *testing.T) {
	withFarm(t, "trusted_proxy", 2, func(f *farm) {
		proxy := netip.MustParseAddr("192.0.2.9")
		f.opt.TrustedProxies = []netip.Prefix{netip.PrefixFrom(proxy, 32)}
		f.service = func(s *state.ServiceView) { s.Balance = spec.BalanceSource }
		f.plan()
		for i, direct := range f.assignment()[:40] {
			header := http.Header{"X-Forwarded-For": {nthClient(i).String()}}
			if got := f.backendOf(visit{method: http.MethodGet, path: "/page", client: proxy, header: header}); got != direct {
				f.t.Errorf("client %d has %s behind the proxy, and %s without", i, got.addr, direct.addr)
			}
		}
	})
}

func TestAffinityOutlastsNewBackend(t *testing.T) {
	withFarm(t, "until the client is idle", 3, func(f *farm) {
		const idle = 10 * time.Minute
		f.service = func(s *state.ServiceView) { s.Affinity = spec.Duration(idle) }
		all := f.backends
		f.backends = all[:2]
		f.plan()
		first := f.assignment()
		f.backends = all
		f.plan()
		for range 2 {
			time.Sleep(idle - time.Minute)
			f.send(visit{method: http.MethodGet, path: "/crash", client: nthClient(0)}) // is retried elsewhere
			if !slices.Equal(first, f.assignment()) {
				f.t.Error("clients have changed their backends")
			}
		}
		time.Sleep(idle)
		if n := count(f.assignment(), all[2]); n < hashedClients/4 {
			f.t.Errorf("the new backend got %d of %d idle clients", n, hashedClients)
		}
	})
}

func TestAffinitiesAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var as affinities
		for i := range mostAffinities {
			as.put(affinityKey{"web", nthClient(i)}, 1, time.Second)
		}
		extra := affinityKey{"mail", nthClient(0)}
		if as.put(extra, 1, time.Second); as.get(extra) != 0 {
			t.Error("a client beyond the limit is remembered")
		}
		time.Sleep(2 * affinitySweep)
		if as.put(extra, 1, time.Second); as.get(extra) != 1 {
			t.Error("idle clients keep their places")
		}
		time.Sleep(2 * affinitySweep)
	})
}
