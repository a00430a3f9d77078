package ingress

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/spec"
)

// A backend that hangs or resets costs no request after 15 seconds, and returns when it has recovered.
func TestBrokenBackendIsEjected(t *testing.T) {
	patient := postForm
	grpc := postForm
	patient.patience = 5 * time.Second
	grpc.grpc = true
	for name, row := range map[string]struct {
		fault   fault
		load    load
		timeout time.Duration
	}{
		"one client":      {fault: hangs, load: load{getPage, 1, 100 * time.Millisecond}},
		"patient clients": {fault: hangs, load: load{patient, 8, 500 * time.Millisecond}},
		"a high rate":     {fault: hangs, load: load{postForm, 0, 25 * time.Millisecond}},
		"a timeout":       {fault: hangs, load: load{patient, 0, 100 * time.Millisecond}, timeout: time.Second},
		"gRPC":            {fault: hangs, load: load{grpc, 2, 200 * time.Millisecond}},
		"resets":          {fault: resets, load: load{postForm, 1, 100 * time.Millisecond}},
	} {
		withFarm(t, name, 3, func(f *farm) {
			f.route = func(r *spec.IngressRoute) { r.Timeout = spec.Duration(row.timeout) }
			f.plan()
			broken := f.backends[1]
			f.run(row.load, time.Second)
			broken.breaks(row.fault)
			early, _ := f.run(row.load, 15*time.Second)
			f.wantEjected("after 15 seconds", broken)
			if most := max(row.load.clients, 20); early > most {
				f.t.Errorf("%d requests were lost until then, want at most %d", early, most)
			}
			f.plan()
			f.wantEjected("after a new plan", broken)
			if lost, sent := f.run(row.load, 10*time.Second); lost > 0 || f.ejections() != 1 {
				f.t.Errorf("later, %d of %d requests were lost, with %d ejections", lost, sent, f.ejections())
			}

			broken.recovers()
			time.Sleep(mostBackoff + probeWait)
			f.wantEjected("after its recovery")
			before := broken.got.Load()
			if lost, _ := f.run(row.load, 10*time.Second); lost > 0 || broken.got.Load() == before {
				f.t.Errorf("after its recovery, %d requests were lost, and it got %d", lost, broken.got.Load()-before)
			}
		})
	}
}

// With little traffic, a hang costs one request however long it lasts, and probes become rare.
func TestEjectionOfQuietRoute(t *testing.T) {
	withFarm(t, "a request a minute", 2, func(f *farm) {
		broken := f.backends[0]
		broken.breaks(hangs)
		if lost, _ := f.run(load{postForm, 1, time.Minute}, time.Hour); lost != 1 {
			f.t.Errorf("%d requests were lost, want 1", lost)
		}
		if n := broken.probes.Load(); n > 130 {
			f.t.Errorf("%d probes in an hour", n)
		}
	})
}

// Requests that never end are not yet failures, but their backend gets no more of them.
func TestFewerUnansweredIsPreferred(t *testing.T) {
	withFarm(t, "clients without a timeout", 3, func(f *farm) {
		endless := postForm
		endless.patience = time.Hour
		f.backends[0].breaks(hangs)
		if lost, sent := f.run(load{endless, 0, 10 * time.Millisecond}, 2*time.Second); lost > 8 {
			f.t.Errorf("%d of %d requests got stuck", lost, sent)
		}
	})
}

// An application may hang on its database, and still respond to probes. Trying it again risks clients' requests.
func TestEjectionDespiteProbes(t *testing.T) {
	withFarm(t, "only real requests hang", 3, func(f *farm) {
		broken := f.backends[2]
		traffic := load{postForm, 0, 50 * time.Millisecond}
		broken.breaks(exceptRoot(hangs))
		f.run(traffic, 15*time.Second)
		if f.ejections() != 1 {
			f.t.Fatalf("%d ejections after 15 seconds", f.ejections())
		}
		if lost, sent := f.run(traffic, 2*time.Minute); lost == 0 || lost*100 >= sent {
			f.t.Errorf("%d of %d requests were lost, want some, and less than 1 %%", lost, sent)
		}
		if lost, sent := f.run(load{postForm, 1, 5 * time.Second}, 50*time.Minute); lost*100 >= sent {
			f.t.Errorf("at a low rate, %d of %d requests were lost", lost, sent)
		}
		broken.recovers()
		f.run(traffic, 90*time.Second)
		f.wantEjected("after its recovery")
	})
}

// See https://github.com/dotnet/yarp/issues/2062 for cancelled requests.
func TestBadClientEjectsNothing(t *testing.T) {
	first := netip.MustParseAddrPort("10.0.0.1:80")
	socket := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
	for name, bad := range map[string]visit{
		"a path that hangs":     {method: http.MethodGet, path: "/hang"},
		"a path that crashes":   {method: http.MethodPost, path: "/crash"},
		"cancelled requests":    {method: http.MethodGet, path: "/page", patience: time.Millisecond},
		"slow uploads":          {method: http.MethodPost, path: "/form", upload: 20 * time.Second, patience: time.Hour},
		"long polls":            {method: http.MethodGet, path: "/poll", patience: time.Hour},
		"WebSockets that hang":  {method: http.MethodGet, path: "/hang", header: socket, patience: time.Minute},
		"streams without reply": {method: http.MethodPost, path: "/hang", grpc: true, patience: time.Minute},
		"a sticky cookie":       {method: http.MethodGet, path: "/hang", cookie: first},
	} {
		for others, pause := range map[string]time.Duration{"alone": time.Hour, "beside others": 700 * time.Millisecond} {
			withFarm(t, name+" "+others, 2, func(f *farm) {
				f.route = func(r *spec.IngressRoute) { r.Sticky = true }
				f.plan()
				var client sync.WaitGroup
				client.Go(func() { f.run(load{bad, 0, 300 * time.Millisecond}, time.Minute) })
				lost, _ := f.run(load{getPage, 1, pause}, time.Minute)
				client.Wait()
				if lost > 0 || f.ejections() > 0 {
					f.t.Errorf("%d requests of others were lost, with %d ejections", lost, f.ejections())
				}
			})
		}
	}
}

// See https://github.com/envoyproxy/envoy/issues/26877 for two of three.
func TestAtMostHalfAreEjected(t *testing.T) {
	traffic := load{postForm, 0, 100 * time.Millisecond}
	for _, row := range []struct{ size, broken, ejected int }{{1, 1, 0}, {2, 2, 0}, {3, 2, 1}, {4, 2, 2}, {4, 3, 2}} {
		withFarm(t, fmt.Sprintf("%d of %d", row.broken, row.size), row.size, func(f *farm) {
			for _, b := range f.backends[:row.broken] {
				b.breaks(hangs)
			}
			f.run(traffic, 15*time.Second)
			lost, _ := f.run(traffic, 15*time.Second)
			if f.ejections() != row.ejected || row.broken < row.size && lost > 0 {
				f.t.Errorf("%d ejections, want %d; %d requests were lost", f.ejections(), row.ejected, lost)
			}
		})
	}
	withFarm(t, "the service shrinks", 4, func(f *farm) {
		f.backends[0].breaks(hangs)
		f.backends[1].breaks(hangs)
		f.run(traffic, 20*time.Second)
		f.wantEjected("of four", f.backends[0], f.backends[1])
		f.backends = f.backends[:3]
		f.plan()
		if n := strings.Count(traced(f.t, f.Server, "http://x.test/").Failure, "is ejected"); n != 1 {
			f.t.Errorf("%d of three are ejected", n)
		}
		left := f.backends[0]
		f.backends = f.backends[2:]
		f.plan()
		f.wantEjected("after they have left")
		probes := left.probes.Load()
		if time.Sleep(time.Hour); left.probes.Load() != probes {
			f.t.Error("a backend that has left is still probed")
		}
	})
}

// A quiet period resets it, see https://github.com/envoyproxy/envoy/issues/6016.
func TestRelapseDoublesBackoff(t *testing.T) {
	withFarm(t, "three times, and once later", 2, func(f *farm) {
		flapping := f.backends[0]
		for i, backoff := range []time.Duration{firstBackoff, 2 * firstBackoff, 4 * firstBackoff, firstBackoff} {
			if i == 3 {
				time.Sleep(relapseFor)
			}
			flapping.breaks(hangs)
			for end := time.Now().Add(time.Minute); f.ejections() == i && time.Now().Before(end); {
				f.run(load{getPage, 1, 100 * time.Millisecond}, 100*time.Millisecond)
			}
			flapping.recovers()
			time.Sleep(backoff - time.Second)
			f.wantEjected("during its backoff", flapping)
			time.Sleep(2 * time.Second)
			f.wantEjected("after its backoff")
		}
	})
}

func TestHealthyBackendsKeepTheirRequests(t *testing.T) {
	withFarm(t, "weights beside long polls", 2, func(f *farm) {
		light := f.backends[0]
		heavy := f.backends[1]
		heavy.weight = 3
		f.plan()
		if f.run(load{getPage, 8, 0}, 100*time.Millisecond); light.probes.Load()+heavy.probes.Load() > 0 {
			f.t.Error("backends that respond were probed")
		}
		for range 40 {
			go f.send(visit{method: http.MethodGet, path: "/poll", patience: time.Hour})
		}
		time.Sleep(2 * time.Second)
		before := light.got.Load()
		_, sent := f.run(load{getPage, 1, 0}, 2*time.Second)
		if got := int(light.got.Load() - before); got < sent*18/100 || got > sent*32/100 {
			f.t.Errorf("the backend with a quarter of the weight got %d of %d", got, sent)
		}
	})
	withFarm(t, "a cookie counts until the ejection", 2, func(f *farm) {
		f.route = func(r *spec.IngressRoute) { r.Sticky = true }
		f.plan()
		own := f.backends[0]
		other := f.backends[1]
		f.run(load{visit{method: http.MethodGet, path: "/hang", cookie: own.addr}, 4, 0}, 10*time.Second)
		if other.got.Load() > 0 {
			f.t.Errorf("%d requests went to another backend", other.got.Load())
		}
		own.breaks(hangs)
		session := load{visit{method: http.MethodGet, path: "/page", cookie: own.addr}, 1, 100 * time.Millisecond}
		f.run(session, 15*time.Second)
		if lost, _ := f.run(session, 5*time.Second); lost > 0 {
			f.t.Errorf("%d requests stayed with the hung backend", lost)
		}
	})
	withFarm(t, "the local backend is preferred until it hangs", 2, func(f *farm) {
		local := f.backends[0]
		remote := f.backends[1]
		local.node = "self"
		f.plan()
		f.run(load{visit{method: http.MethodGet, path: "/hang"}, 4, 0}, 10*time.Second)
		if remote.got.Load() > 0 {
			f.t.Errorf("%d requests left the node", remote.got.Load())
		}
		local.breaks(hangs)
		f.run(load{getPage, 1, 100 * time.Millisecond}, 15*time.Second)
		f.wantEjected("after 15 seconds", local)
	})
}

// freezeTLS gives the farm's backends TLS, and makes the first one accept connections without ever sending a byte.
func (f *farm) freezeTLS() {
	cert, _ := signedBy(f.t, nil, "x.test")
	plain := f.pool.Dial
	f.pool.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		if addr == f.backends[0].addr.String() {
			go func() { _, _ = io.Copy(io.Discard, theirs) }() // until ours is closed
			return ours, nil
		}
		backend, err := plain(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		config := &tls.Config{Certificates: []tls.Certificate{*cert}, SessionTicketsDisabled: true}
		go join(struct{ net.Conn }{tls.Server(theirs, config)}, backend)
		return ours, nil
	}
}

func TestEjectionWithTLS(t *testing.T) {
	withFarm(t, "backend_tls", 2, func(f *farm) {
		f.freezeTLS()
		f.route = func(r *spec.IngressRoute) {
			r.BackendTLS = true
			r.BackendInsecure = true
		}
		f.plan()
		if lost, _ := f.run(load{postForm, 1, 200 * time.Millisecond}, 15*time.Second); lost != 1 {
			f.t.Errorf("%d requests were lost, want 1", lost)
		}
		f.wantEjected("after 15 seconds", f.backends[0])
	})
	withFarm(t, "pass_through", 2, func(f *farm) {
		f.freezeTLS()
		f.route = func(r *spec.IngressRoute) { r.PassThrough = true }
		f.plan()
		port := make(pipes)
		defer f.serve(port, true).Close()
		defer close(port)
		lost := 0
		for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
			ctx, cancel := context.WithTimeout(f.t.Context(), time.Second)
			socket := port.dial()
			if tls.Client(socket, &tls.Config{ServerName: "x.test", InsecureSkipVerify: true}).HandshakeContext(ctx) != nil {
				lost++
			}
			socket.Close()
			cancel()
		}
		if lost != 1 {
			f.t.Errorf("%d connections were lost, want 1", lost)
		}
		f.wantEjected("after 15 seconds", f.backends[0])
	})
}

func TestEjectionOfAuthService(t *testing.T) {
	withFarm(t, "forward_auth", 2, func(f *farm) {
		f.route = func(r *spec.IngressRoute) { r.ForwardAuth = spec.AuthService{Service: r.Service, Path: "/login"} }
		f.plan()
		f.backends[0].breaks(func(r *http.Request) {
			if r.URL.Path != "/page" {
				hangs(r)
			}
		})
		f.run(load{getPage, 1, 200 * time.Millisecond}, 15*time.Second)
		f.plan()
		f.wantEjected("after 15 seconds", f.backends[0])
	})
}

// A proxy in front of a hung application responds itself. The application's own errors are responses.
func TestGatewayErrorsEject(t *testing.T) {
	for status, ejections := range map[int]int{http.StatusGatewayTimeout: 1, http.StatusInternalServerError: 0} {
		withFarm(t, http.StatusText(status), 2, func(f *farm) {
			f.backends[0].status.Store(int64(status))
			f.run(load{getPage, 1, 200 * time.Millisecond}, 15*time.Second)
			if f.ejections() != ejections {
				f.t.Errorf("%d ejections, want %d", f.ejections(), ejections)
			}
		})
	}
}
