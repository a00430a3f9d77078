package ingress

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// fault is what a backend of a farm does with a request instead of responding.
type fault func(*http.Request)

func hangs(r *http.Request) { <-r.Context().Done() }
func resets(*http.Request)  { panic(http.ErrAbortHandler) }

// exceptRoot spares the path /, which probes use.
func exceptRoot(f fault) fault {
	return func(r *http.Request) {
		if r.URL.Path != "/" {
			f(r)
		}
	}
}

// farm is an ingress in virtual time. Its route x.test has several backends, on all of which /hang hangs, /crash
// resets, and /poll takes half a minute.
type farm struct {
	*Server
	t        *testing.T
	rev      uint64
	route    func(*spec.IngressRoute)
	service  func(*state.ServiceView) // may be nil
	hosts    []string                 // of further routes to the service
	backends []*farmBackend
	urls     atomic.Int64
}

type farmBackend struct {
	addr          netip.AddrPort
	weight        uint16
	node          state.NodeID
	ln            pipes
	fault         atomic.Pointer[fault]
	got, probes   atomic.Int64
	repeatedPosts atomic.Int64
	status        atomic.Int64 // of its responses; 0: 200
}

func (b *farmBackend) breaks(f fault) { b.fault.Store(&f) }
func (b *farmBackend) recovers()      { b.fault.Store(nil) }

func withFarm(t *testing.T, name string, size int, play func(*farm)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			f := &farm{Server: New(Options{}), t: t, route: func(*spec.IngressRoute) {}}
			var posts sync.Map
			for i := range size {
				f.addBackend(netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 80), &posts)
			}
			all := f.backends
			f.pool.Dial = func(_ context.Context, _, addr string) (net.Conn, error) {
				return all[netip.MustParseAddrPort(addr).Addr().As4()[3]-1].ln.dial(), nil
			}
			f.grpc.DialContext = f.pool.Dial
			ctx, stop := context.WithCancel(t.Context())
			go func() { _ = f.Run(ctx) }() // it ends with ctx
			f.plan()
			play(f)
			stop()
			synctest.Wait()
			for _, b := range all {
				if n := b.repeatedPosts.Load(); n > 0 {
					t.Errorf("%s got %d POST requests that another backend had got", b.addr, n)
				}
			}
			time.Sleep(time.Hour) // all timers run out
		})
	})
}

func (f *farm) addBackend(addr netip.AddrPort, posts *sync.Map) {
	b := &farmBackend{addr: addr, weight: 1, ln: make(pipes)}
	srv := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.UserAgent() == probeAgent {
			b.probes.Add(1)
		} else if b.got.Add(1); r.Method == http.MethodPost {
			if _, again := posts.LoadOrStore(r.RequestURI, true); again {
				b.repeatedPosts.Add(1)
			}
		}
		_, _ = io.Copy(io.Discard, r.Body)
		if fault := b.fault.Load(); fault != nil {
			(*fault)(r)
		}
		switch r.URL.Path {
		case "/hang":
			hangs(r)
		case "/crash":
			resets(r)
		case "/poll":
			time.Sleep(30 * time.Second)
		}
		time.Sleep(2 * time.Millisecond)
		w.WriteHeader(cmp.Or(int(b.status.Load()), http.StatusOK))
	})}
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = srv.Serve(b.ln) }() // it ends with the test
	f.t.Cleanup(func() {
		close(b.ln)
		srv.Close()
		time.Sleep(time.Hour)
	})
	f.backends = append(f.backends, b)
}

// plan applies the farm's route and backends.
func (f *farm) plan() {
	web := service("web", 80)
	for _, b := range f.backends {
		web.Backends = append(web.Backends,
			state.BackendOf{Addr: b.addr.Addr(), Targets: []uint16{80}, Ready: true, Weight: b.weight, Node: b.node})
		if b.node != "" {
			web.Outside = spec.PolicyPreferNode
		}
	}
	if f.service != nil {
		f.service(web)
	}
	routes := [][2]string{{"x.test", "web"}}
	for _, host := range f.hosts {
		routes = append(routes, [2]string{host, "web"})
	}
	v := view(f.t, routes, web)
	f.route(v.Ingress[0])
	f.rev++
	f.Set(f.rev, new(Planner).Plan(v))
	synctest.Wait()
}

// visit is a kind of request, each with a URL of its own.
type visit struct {
	method, path string
	patience     time.Duration // 0: a second
	cookie       netip.AddrPort
	grpc         bool
	upload       time.Duration // that its body takes
	header       http.Header
	host         string // empty: x.test
	client       netip.Addr
}

var (
	getPage  = visit{method: http.MethodGet, path: "/page"}
	postForm = visit{method: http.MethodPost, path: "/form"}
)

// slowBody is one byte that takes its time.
type slowBody time.Duration

func (s slowBody) Read(b []byte) (int, error) {
	time.Sleep(time.Duration(s))
	return copy(b, "x"), io.EOF
}

// send reports whether a request got status 200.
func (f *farm) send(v visit) bool {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(v.patience, time.Second))
	defer cancel()
	var body io.Reader
	if v.method == http.MethodPost {
		body = slowBody(v.upload)
	}
	r := httptest.NewRequestWithContext(ctx, v.method, fmt.Sprintf("http://x.test%s?%d", v.path, f.urls.Add(1)), body)
	r.Host = cmp.Or(v.host, r.Host)
	if v.client.IsValid() {
		r.RemoteAddr = netip.AddrPortFrom(v.client, uint16(f.urls.Load())).String()
	}
	maps.Copy(r.Header, v.header)
	if v.cookie.IsValid() {
		r.AddCookie(&http.Cookie{Name: stickyCookie, Value: stickyValue(v.cookie)})
	}
	if v.grpc {
		r.ProtoMajor = 2
		r.Header.Set("Content-Type", "application/grpc")
	}
	w := httptest.NewRecorder()
	f.handle(w, r)
	return w.Code == http.StatusOK
}

// load is traffic of one kind: each client pauses between its requests, or one begins after every pause.
type load struct {
	visit
	clients int // 0: the requests do not wait for each other
	pause   time.Duration
}

// run sends a load for a time, and counts the requests that began in it.
func (f *farm) run(l load, lasts time.Duration) (lost, sent int) {
	var failed, all atomic.Int64
	one := func() {
		all.Add(1)
		if !f.send(l.visit) {
			failed.Add(1)
		}
	}
	var running sync.WaitGroup
	end := time.Now().Add(lasts)
	for range max(l.clients, 1) {
		running.Go(func() {
			for ; time.Now().Before(end); time.Sleep(l.pause) {
				if l.clients == 0 {
					running.Go(one)
				} else {
					one()
				}
			}
		})
	}
	running.Wait()
	return int(failed.Load()), int(all.Load())
}

// wantEjected checks that status and the trace name exactly these backends.
func (f *farm) wantEjected(when string, want ...*farmBackend) {
	f.t.Helper()
	st, _ := f.Status()
	problems := slices.DeleteFunc(st.Problems, func(p api.Problem) bool { return p.Code != "backend-ejected" })
	trace := traced(f.t, f.Server, "http://x.test/").Failure
	if len(problems) != len(want) || strings.Count(trace, "is ejected") != len(want) {
		f.t.Fatalf("%s: want %d ejected, got %+v and %+v", when, len(want), problems, trace)
	}
	for i, b := range want {
		if p := problems[i]; p.Subject != "x.test" || !strings.Contains(p.Text, b.addr.String()) || !strings.Contains(trace, p.Text) {
			f.t.Errorf("%s: want %s, got %+v and %+v", when, b.addr, p, trace)
		}
	}
}

func (f *farm) ejections() int {
	var m dto.Metric
	if err := f.metrics.ejections.WithLabelValues("x.test").Write(&m); err != nil {
		f.t.Fatal(err)
	}
	return int(m.GetCounter().GetValue())
}
