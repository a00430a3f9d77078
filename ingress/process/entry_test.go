package process

import (
	"context"
	"errors"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/ingress"
	"nodenet/spec"
	"nodenet/test/harness/needs"
)

func want[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("%s (-want +got):\n%s", what, d)
	}
}

// TestBothArrangements: the daemon gives the same answers, wherever the entry runs.
func TestBothArrangements(t *testing.T) {
	for name, managed := range map[string]bool{"own process": true, "in the daemon": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			d := r.daemon(func(o *Options) { o.Managed = func(context.Context) bool { return managed } })
			if _, shown := d.Status(); shown || r.entry.Load() != nil {
				t.Error("a status or a process without a route")
			}
			d.route("a.test", "public.test")
			want(t, "a process", r.entry.Load() != nil, managed)
			r.serves("a.test")
			if st, shown := d.Status(); !shown || !st.Line().OK || !strings.HasSuffix(st.Line().Detail, "2 routes") || st.Applied != 2 {
				t.Errorf("status %+v", st)
			}
			want(t, "by name", r.certificate("127.0.0.1", "a.test"), "0 a.test")
			want(t, "by address", r.certificate("127.0.0.7", ""), "0 127.0.0.7")
			want(t, "TLS challenge", r.certificate("127.0.0.1", "public.test", "acme-tls/1"), "0 challenge public.test")
			const path = "/.well-known/acme-challenge/x"
			want(t, "HTTP challenge", r.send("public.test", path)(), "200 public.test"+path)
			r.signer.generation.Add(1)
			eventually(t, "a renewed certificate", func() bool { return r.certificate("127.0.0.1", "a.test") == "1 a.test" })

			trace, err := d.Trace(t.Context(), url.Values{"url": {"a.test/x"}})
			if err != nil || trace.Route != "a.test" || len(trace.Backends) != 1 || trace.Backends[0] != r.backend {
				t.Errorf("trace %+v, %v", trace, err)
			}
			_, err = d.Trace(t.Context(), url.Values{"url": {"ftp://\xff"}})
			want(t, "code of a bad URL", api.CodeOf(err), api.CodeInvalid)

			metrics, err := d.metrics.Gather()
			must(t, err)
			got := map[string]float64{}
			for _, f := range metrics {
				for _, m := range f.GetMetric() {
					if len(m.GetLabel()) > 0 && m.GetLabel()[0].GetValue() == "a.test" {
						got[f.GetName()] = m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
					}
				}
			}
			want(t, "metrics", got, map[string]float64{"nodenet_ingress_requests_total": 1, "nodenet_ingress_answer_seconds": 1})

			w := r.webSocket("a.test")
			count, err := d.Requests(spec.KeyOf("web.default"))
			must(t, err)
			want(t, "requests", count[r.backend.Addr()], 1)
			w.Close()

			d.route()
			eventually(t, "the port closes with the last route", func() bool {
				conn, err := r.dial(r.settings.HTTP)
				if err == nil {
					conn.Close()
				}
				return err != nil
			})
		})
	}
}

// TestDaemonAway: the entry serves all routes, also those that nobody has asked for yet. The next daemon takes it over
// with its sockets, also if it was started by hand.
func TestDaemonAway(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := r.daemon(nil, "a.test", "b.test")
	first, w := r.entry.Load(), r.webSocket("a.test")
	d.stop()
	r.serves("b.test")
	want(t, "by name", r.certificate("127.0.0.1", "b.test"), "0 b.test")
	want(t, "by address", r.certificate("127.0.0.1", ""), "0 127.0.0.1")

	other := r.daemon(func(o *Options) { o.Managed, o.Owner = nil, "/lab" })
	other.stop()
	r.serves("b.test")
	if ended, err := Quit(t.Context(), r.socket, "/lab"); ended || err != nil {
		t.Errorf("the cleanup of another daemon: %v, %v", ended, err)
	}

	d = r.daemon(func(o *Options) { o.Managed = nil }, "a.test", "c.test")
	r.serves("c.test")
	if st, _ := d.Status(); !st.Line().OK || !w.echoes() || r.entry.Load() != first || first.Finishes() {
		t.Errorf("the entry or its WebSocket has ended: %+v", st)
	}
	want(t, "key of a removed route", first.keys.certs[subject{Host: "b.test"}] == nil, true)
	d.stop()
	if ended, err := Quit(t.Context(), r.socket, "/state"); !ended || err != nil {
		t.Errorf("cleanup: %v, %v", ended, err)
	}
}

// TestRenewal: for a new program or new settings the entry ends, but not before its requests or ingress_drain.
func TestRenewal(t *testing.T) {
	for _, tt := range []struct {
		name, why string
		change    func(*rig)
		cut       bool
	}{
		{name: "program", why: "nodectl was replaced", change: func(r *rig) { r.entry.Load().replaced.Store(true) }},
		{name: "settings", why: "its settings have changed",
			change: func(r *rig) { r.settings.Balancers = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")} }},
		{name: "stopped", why: "it received a request to stop", change: func(r *rig) { r.entry.Load().Finish() }},
		{name: "endless WebSocket", cut: true, change: func(r *rig) { r.entry.Load().replaced.Store(true) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			d := r.daemon(nil, "a.test")
			first, w := r.entry.Load(), r.webSocket("a.test")
			d.stop()
			if tt.change(r); tt.cut {
				r.drain = time.Millisecond // the new daemon's counts
			}
			d = r.daemon(nil, "a.test", "new.test")
			if !tt.cut {
				r.serves("new.test")
				if st, _ := d.Status(); !st.Line().OK || !strings.Contains(st.Line().Detail, tt.why) || !w.echoes() || first.ended.Load() {
					t.Errorf("while the WebSocket is open: %+v", st)
				}
				w.Close()
			}
			eventually(t, "the next entry", func() bool { return r.entry.Load() != first })
			r.serves("new.test")
			d.route("new.test")
			st, _ := d.Status()
			want(t, "problems after a planned restart", st.Problems, nil)
		})
	}
}

// TestEntryEnds: connections wait for the next process. The daemon never takes them, and nothing waits for it.
func TestEntryEnds(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := r.daemon(nil, "a.test")
	r.broken.Store(true)
	r.entry.Load().daemon.Store(nil) // as in a crash, it says no goodbye
	r.entry.Load().Quit()
	eventually(t, "a red status", func() bool { st, _ := d.Status(); return strings.Contains(st.Line().Error, "the unit failed") })
	answer := r.send("b.test", "/")
	d.route("b.test")
	must(t, d.Wait(t.Context(), d.rev+1))
	_, err := d.Trace(t.Context(), url.Values{"url": {"b.test"}})
	want(t, "trace", api.CodeOf(err), api.CodeNotReady)
	if _, used := d.local.Status(); used {
		t.Error("the daemon serves")
	}
	r.broken.Store(false)
	want(t, "the request that waited", answer(), "200 hello")
	eventually(t, "a green status", func() bool {
		st, _ := d.Status()
		return st.Line().OK && strings.Contains(st.Line().Detail, "restarted")
	})
}

// TestUnitMasked: the daemon takes over from the last process, with the connections that wait.
func TestUnitMasked(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.daemon(nil, "a.test").stop()
	r.broken.Store(true)
	d := r.daemon(func(o *Options) { o.Managed = func(context.Context) bool { return false } }, "a.test")
	p := r.entry.Load()
	p.Quit()
	eventually(t, "the entry ends", p.ended.Load)
	r.serves("a.test")
	eventually(t, "a green status", func() bool { st, _ := d.Status(); return st.Line().OK && d.isLocal() })
}

func TestUnitNeverStarts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.broken.Store(true)
	d := r.daemon(nil, "a.test")
	d.route("b.test")
	r.serves("b.test")
	if st, _ := d.Status(); !st.Line().OK || !strings.HasSuffix(st.Line().Detail, "in the daemon, as root: the unit failed") || st.Line().Fix == "" {
		t.Errorf("status %+v", st)
	}
}

func TestPortOfAnotherProgram(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	other, err := ingress.Listen(r.settings.HTTP)
	must(t, err)
	defer other.Close()
	d := r.daemon(func(o *Options) { o.Explain = func(error) error { return errors.New("caf\xe9 has it") } }, "a.test")
	if st, _ := d.Status(); st.Line().OK || !strings.HasSuffix(st.Line().Error, "caf\xe9 has it") {
		t.Errorf("status %+v", st)
	}
	other.Close()
	eventually(t, "a green status", func() bool { st, _ := d.Status(); return st.Line().OK })
	r.serves("a.test")
}

// TestEarlierRelease: the entry leaves its port to a daemon that does not know it, and finishes its requests.
func TestEarlierRelease(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := r.daemon(nil, "a.test")
	p, w := r.entry.Load(), r.webSocket("a.test")
	d.stop()
	p.lacksEntry.Store(true)
	eventually(t, "the entry finishes", p.Finishes)
	r.daemon(func(o *Options) { o.Socket = "" }, "old.test")
	r.serves("old.test")
	want(t, "the WebSocket goes on", w.echoes(), true)
	w.Close()
	eventually(t, "the entry ends", p.ended.Load)
}

func TestFailingRouteOfProcess(t *testing.T) {
	r := newRig(t)
	r.backend = netip.AddrPortFrom(r.backend.Addr(), needs.Port(t))
	d := r.daemon(nil, "a.test")
	for range 40 {
		want(t, "status", r.send("a.test", "/")()[:3], "502")
	}
	eventually(t, "the problem", func() bool {
		st, _ := d.Status()
		return len(st.Problems) == 1 && st.Problems[0].Code == "route-failing" && st.Problems[0].Subject == "a.test"
	})
}

func TestEjectionsOfProcess(t *testing.T) {
	r := newRig(t)
	d := r.daemon(nil, "a.test")
	refusing := netip.AddrPortFrom(r.backend.Addr(), needs.Port(t))
	route := d.loop.Desired().Routes[0]
	route.Backends = [][]ingress.Backend{{{Addr: r.backend, Weight: 1}, {Addr: refusing, Weight: 1}}}
	d.Set(d.rev+1, &ingress.Plan{Routes: []ingress.Route{route}})
	eventually(t, "an ejection", func() bool {
		r.send("a.test", "/")()
		list := d.Ejections()
		return len(list) == 1 && list[0].Addr == refusing && list[0].Service == "default/web"
	})
}
