package ingress

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

const (
	oldApp   = "10.0.0.1:80"
	newApp   = "10.0.0.2:80"
	otherApp = "10.0.0.9:80"
	appRoute = "x.test/app app"
)

// deploy is an ingress in virtual time, whose containers come and go. The service other always has the route /.
type deploy struct {
	*Server
	t         *testing.T
	rev       uint64
	source    string   // of the routes to app
	listening sync.Map // of *http.Server and its pipes, by address
	dropped   atomic.Int32
	stop      func()
}

type container struct {
	ln  pipes
	srv *http.Server
}

// withDeploy begins with a route that oldApp serves.
func withDeploy(t *testing.T, name, source, route string, play func(*deploy)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			d := &deploy{Server: New(Options{}), t: t, source: source}
			d.pool.Dial = d.dial
			ctx, stop := context.WithCancel(t.Context())
			d.stop = stop
			go func() { _ = d.Run(ctx) }() // it ends with ctx
			t.Cleanup(func() {
				for addr := range d.listening.Range {
					d.close(addr.(string))
				}
				time.Sleep(time.Hour) // all timers run out
			})
			d.open(otherApp)
			d.open(oldApp)
			d.set(ready(oldApp), route)
			play(d)
		})
	})
}

func (d *deploy) dial(_ context.Context, _, addr string) (net.Conn, error) {
	if c, ok := d.listening.Load(addr); ok {
		return c.(container).ln.dial(), nil
	}
	return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
}

// open starts a program, which responds with its address, the path, the header X-Old and the body.
func (d *deploy) open(addr string) {
	c := container{make(pipes), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/crash") {
			d.dropped.Add(1)
			panic(http.ErrAbortHandler)
		}
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, addr, r.URL.Path, r.Header.Get("X-Old"), string(body))
	})}}
	go func() { _ = c.srv.Serve(c.ln) }() // it ends with close
	d.listening.Store(addr, c)
}

func (d *deploy) close(addr string) {
	c, _ := d.listening.LoadAndDelete(addr)
	close(c.(container).ln)
	c.(container).srv.Close()
	synctest.Wait()
}

func ready(addr string) *state.ServiceView {
	s := service("app", 80, netip.MustParseAddrPort(addr))
	s.Backends[0].Endpoint = "container"
	return s
}

func draining(addr string) *state.ServiceView {
	s := ready(addr)
	s.Backends[0].Ready, s.Backends[0].Draining = false, true
	return s
}

func empty() *state.ServiceView { return service("app", 80) }

// set applies a state of the service app, and routes beside the one for all requests.
func (d *deploy) set(app *state.ServiceView, routes ...string) {
	v := declared(d.t, append(routes, "/ other"), app, service("other", 80, netip.MustParseAddrPort(otherApp)))
	for _, r := range v.Ingress {
		if r.Source = spec.FromCommand; r.Service == "app.default" {
			r.Source = d.source
		}
	}
	d.rev++
	d.Set(d.rev, new(Planner).Plan(v))
	synctest.Wait()
}

// response has the status, and after it the body of a 200.
type response chan string

// request begins one, and returns when it has ended or is held. With a body, it is a POST.
func (d *deploy) request(path, body string) response {
	r := httptest.NewRequest(http.MethodGet, "http://x.test"+path, nil)
	if body != "" {
		r = httptest.NewRequest(http.MethodPost, "http://x.test"+path, strings.NewReader(body))
	}
	got := make(response, 1)
	go func() {
		w := httptest.NewRecorder()
		if d.ServeHTTP(w, r); w.Code != http.StatusOK {
			w.Body.Reset()
		}
		got <- strings.TrimSpace(fmt.Sprint(w.Code, " ", w.Body))
	}()
	synctest.Wait()
	return got
}

// want checks what requests have got by now: "held" if nothing.
func (d *deploy) want(want string, list ...response) {
	d.t.Helper()
	synctest.Wait()
	for i, r := range list {
		got := "held"
		if len(r) > 0 {
			got = <-r
		}
		if got != want {
			d.t.Fatalf("request %d: got %q, want %q", i, got, want)
		}
	}
}

// TestDeployLosesNoRequest: requests of each phase of a replacement reach the new container, with their bodies.
func TestDeployLosesNoRequest(t *testing.T) {
	for source, between := range map[string][]string{spec.FromLabel: nil, spec.FromCommand: {appRoute}} {
		withDeploy(t, source, source, appRoute, func(d *deploy) {
			d.want("200 "+oldApp+"/app", d.request("/app", ""))
			var held []response
			phase := func(lasts time.Duration) {
				held = append(held, d.request("/app", "+body"))
				time.Sleep(lasts)
				d.want("held", held...)
				d.want("200 "+otherApp+"/", d.request("/", ""))
			}
			time.Sleep(time.Second) // a POST would take a connection that has just been used
			d.close(oldApp)         // before the table shows that it stops
			phase(time.Second)
			d.set(draining(oldApp), appRoute)
			phase(5 * time.Second)
			if running := d.Requests(spec.KeyOf("app.default")); len(running) > 0 {
				d.t.Errorf("a drain would wait for %v", running)
			}
			d.set(empty(), between...)
			phase(5 * time.Second)
			d.set(empty(), appRoute) // it is not healthy yet
			phase(5 * time.Second)
			d.set(ready(newApp), appRoute)
			phase(5 * time.Second)
			d.open(newApp)
			time.Sleep(redialEvery)
			d.want("200 "+newApp+"/app+body", held...)
			if d.holds.total != 0 || len(d.holds.byRoute) != 0 {
				d.t.Errorf("still counted: %v", d.holds.byRoute)
			}
		})
	}
}

// TestHeldRequestMeetsNewRules: nothing of the old route's access rules or settings sticks to a held request.
func TestHeldRequestMeetsNewRules(t *testing.T) {
	const old = appRoute + "; strip_prefix; request_header X-Old +secret; compress; rate_limit 2/h"
	for name, c := range map[string]struct {
		routes []string
		want   string
	}{
		"same":          {[]string{old}, "200 " + newApp + "/x+secret"},
		"fewer":         {[]string{appRoute + "; rate_limit 2/h"}, "200 " + newApp + "/app/x"},
		"client":        {[]string{appRoute + "; client 10.9.0.0/16"}, "403"},
		"private":       {[]string{appRoute + "; private"}, "403"},
		"forward_auth":  {[]string{appRoute + "; forward_auth missing/auth"}, "503"},
		"more specific": {[]string{old, "x.test/app/x app; client 10.9.0.0/16"}, "403"},
	} {
		withDeploy(t, name, spec.FromLabel, old, func(d *deploy) {
			d.close(oldApp)
			d.set(draining(oldApp), old)
			early := d.request("/app/x", "")
			d.set(empty())
			late := d.request("/app/x", "")
			d.open(newApp)
			d.want("held", early, late)
			d.set(ready(newApp), c.routes...)
			d.want(c.want, early, late)
		})
	}
}

// TestHoldEnds: a held request gets 503, never the less specific route.
func TestHoldEnds(t *testing.T) {
	withDeploy(t, "no container follows", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(empty())
		first := d.request("/app", "")
		time.Sleep(holdFor - time.Second)
		d.set(empty(), "y.test other") // other changes do not prolong it
		last := d.request("/app", "")
		d.want("held", first, last)
		if got := traced(d.t, d.Server, "http://x.test/app"); got.Problem != whyGone {
			d.t.Errorf("trace: %+v", got)
		}
		time.Sleep(time.Second)
		d.want("503", first, last)
		d.want("200 "+otherApp+"/app", d.request("/app", ""))
	})
	withDeploy(t, "it never becomes healthy", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(empty(), appRoute)
		held := d.request("/app", "")
		time.Sleep(holdFor)
		d.want("503", held, d.request("/app", ""))
	})
	withDeploy(t, "crash loop", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(empty())
		held := d.request("/app", "")
		for range holdFor / time.Second {
			d.want("held", held)
			d.set(ready(newApp), appRoute)
			d.set(empty())
			time.Sleep(time.Second)
		}
		d.want("503", held)
	})
	withDeploy(t, "ingress rm", spec.FromCommand, appRoute, func(d *deploy) {
		d.set(empty(), appRoute)
		held := d.request("/app", "")
		d.want("held", held)
		d.set(empty())
		d.want("503", held)
		d.want("200 "+otherApp+"/app", d.request("/app", ""))
	})
	withDeploy(t, "the ingress stops", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(empty())
		held := d.request("/app", "")
		d.stop()
		d.want("503", held)
	})
}

func TestHoldIsLimitedInNumber(t *testing.T) {
	withDeploy(t, "route", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(empty())
		var held []response
		for range mostHeldPerRoute {
			held = append(held, d.request("/app", ""))
		}
		d.want("503", d.request("/app", ""))
		d.want("held", held...)
		if st, _ := d.Status(); len(st.Problems) != 1 || st.Problems[0].Code != holdsFull.Name {
			d.t.Errorf("problems: %+v", st.Problems)
		}
		d.open(newApp)
		d.set(ready(newApp), appRoute)
		d.want("200 "+newApp+"/app", held...)
	})
	var node holds
	for i := range mostHeld + 1 {
		if got := node.take(fmt.Sprint(i)); got != (i < mostHeld) {
			t.Fatalf("request %d of a node: held is %v", i+1, got)
		}
	}
}

// TestNotHeld: what no deploy explains fails as soon as that is clear.
func TestNotHeld(t *testing.T) {
	const guarded = appRoute + "; client 10.9.0.0/16"
	withDeploy(t, "a refused client", spec.FromLabel, guarded, func(d *deploy) {
		d.set(empty())
		d.want("403", d.request("/app", ""), d.request("/APP", ""))
	})
	withDeploy(t, "an operator overrules the labels", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(ready(oldApp), "x.test other; client 192.0.2.0/24")
		d.want("200 "+otherApp+"/app", d.request("/app", ""))
	})
	withDeploy(t, "a closed port", spec.FromLabel, appRoute, func(d *deploy) {
		d.close(oldApp)
		first := d.request("/app", "")
		time.Sleep(noticeWait)
		d.want("502", first)
		d.want("502", d.request("/app", "")) // the route is now known to fail
	})
	withDeploy(t, "an external backend", spec.FromCommand, "x.test/app other", func(d *deploy) {
		d.close(otherApp)
		d.want("502", d.request("/app", ""))
	})
	withDeploy(t, "a request that the backend drops", spec.FromLabel, appRoute, func(d *deploy) {
		d.set(draining(oldApp), appRoute)
		d.want("502", d.request("/app/crash", "not repeatable"))
		get := d.request("/app/crash", "")
		time.Sleep(mostResends * redialEvery)
		d.want("502", get)
		if got := d.dropped.Load(); got != 2+mostResends {
			d.t.Errorf("the backend got %d requests", got)
		}
	})
}

// TestPortsLingerForLabels: also for a route that has no host name, and so is not among Plan.Former.
func TestPortsLingerForLabels(t *testing.T) {
	for source, want := range map[string][]bool{spec.FromLabel: {true, false}, spec.FromCommand: {false, false}} {
		bubble.Test(t, func(t *testing.T) {
			var p Planner
			v, none := declared(t, []string{"/ app"}), declared(t, nil)
			v.Ingress[0].Source = source
			p.Plan(v)
			got := []bool{p.Plan(none).Listens()}
			time.Sleep(holdFor)
			if got = append(got, p.Plan(none).Listens()); !slices.Equal(got, want) {
				t.Errorf("%s: listens at first and later: %v, want %v", source, got, want)
			}
		})
	}
}

// TestPassThroughIsHeld: the connection waits for the new container, if its route admits the client.
func TestPassThroughIsHeld(t *testing.T) {
	backend := httptest.NewTLSServer(http.NotFoundHandler())
	defer backend.Close()
	const route = "x.test app; pass_through"
	for next, admitted := range map[string]bool{route: true, route + "; log": true, route + "; client 10.9.0.0/16": false} {
		s := New(Options{})
		install := func(app *state.ServiceView, routes ...string) {
			v := declared(t, routes, app)
			for _, r := range v.Ingress {
				r.Source = spec.FromLabel
			}
			s.install(newTable(v))
		}
		install(ready(oldApp), route)
		install(empty())
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer s.serve(ln, true).Close()
		result := make(chan error, 1)
		go func() {
			c, err := tls.Dial("tcp", ln.Addr().String(), &tls.Config{ServerName: "x.test", InsecureSkipVerify: true})
			if result <- err; err == nil {
				c.Close()
			}
		}()
		for held := 0; held == 0 && len(result) == 0; time.Sleep(time.Millisecond) {
			s.holds.mu.Lock()
			held = s.holds.total
			s.holds.mu.Unlock()
		}
		install(ready(backend.Listener.Addr().String()), next)
		if err := <-result; (err == nil) != admitted {
			t.Errorf("%s: %v", next, err)
		}
	}
}
