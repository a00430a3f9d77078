package cache

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// TestServeStale: after its end an answer is used while the upstream is away,
// and no longer than told.
func TestServeStale(t *testing.T) {
	for _, mode := range []string{"immediate", "verify", "verify 50ms"} {
		t.Run(mode, func(t *testing.T) {
			var away atomic.Bool
			n := new(atomic.Int64)
			u := newUpstream(t, func(r *wire.Msg, tcp bool) bool {
				if r.Question[0].Name == "." {
					return true
				}
				if away.Load() {
					r.Rcode = wire.RcodeServerFailure
					return true
				}
				return says(fmt.Sprintf("A 192.0.2.%d", n.Add(1)))(r, tcp)
			})
			s, c := caching(t, "cache 60 {\n serve_stale 1h "+mode+"\n }", u)
			step := func(want string, ttl uint32) {
				t.Helper()
				r := s.Ask(t, "example.org A")
				if got := answers(r); got != want || len(r.Answer) > 0 && r.Answer[0].Header().Ttl != ttl {
					t.Errorf("answer %s, want %s with TTL %d", r, want, ttl)
				}
			}
			step("192.0.2.1", 60)
			away.Store(true)
			c.add(2 * time.Minute)
			step("192.0.2.1", uint32(staleTTL/time.Second))
			waitFor(t, "the failed refresh", func() bool { s.Ask(t, "example.org A"); return u.asked.Load() == 2 })
			step("192.0.2.1", uint32(staleTTL/time.Second)) // within the pause after a failure
			if got := u.asked.Load(); got != 2 {
				t.Errorf("the upstream got %d queries", got)
			}
			away.Store(false)
			c.add(time.Minute)
			if mode == "immediate" {
				step("192.0.2.1", uint32(staleTTL/time.Second))
			}
			waitFor(t, "the new answer", func() bool {
				c.add(time.Second) // the failure may have been noted only after the clock moved, and its pause begins there
				return answers(s.Ask(t, "example.org A")) == "192.0.2.2"
			})
			away.Store(true)
			c.add(2 * time.Hour)
			step("SERVFAIL", 0)
		})
	}
}

// TestPrefetch: a popular answer is asked for again before its end, another
// one is not.
func TestPrefetch(t *testing.T) {
	u := newUpstream(t, says("A 192.0.2.7"))
	s, c := caching(t, "cache 100 {\n prefetch 3 1m 20%\n }", u)
	for _, name := range []string{"rare.example", "popular.example", "popular.example", "popular.example"} {
		s.Ask(t, name+" A")
	}
	c.add(50 * time.Second)
	s.Ask(t, "popular.example A")
	if got := u.asked.Load(); got != 2 {
		t.Errorf("%d queries before the end is near", got)
	}
	c.add(35 * time.Second)
	for _, name := range []string{"popular.example", "rare.example"} {
		if ttl := s.Ask(t, name+" A").Answer[0].Header().Ttl; ttl != 15 {
			t.Errorf("%s: TTL %d", name, ttl)
		}
	}
	waitFor(t, "the prefetched answer",
		func() bool { return s.Ask(t, "popular.example A").Answer[0].Header().Ttl == 100 })
	if got := u.asked.Load(); got != 3 {
		t.Errorf("%d queries, want 3", got)
	}
}

// TestReplacedEntryIsNotRefreshed: a query that found an entry just before a refresh replaced it
// gets the new answer, and sends nothing upstream.
func TestReplacedEntryIsNotRefreshed(t *testing.T) {
	u := newUpstream(t, says("A 192.0.2.7"))
	s, clock := caching(t, "cache 60 {\n serve_stale 1h verify\n }", u)
	c, ok := s.Plugins[0].Plugin.(*Cache)
	if !ok {
		t.Fatal("the first plugin is not the cache")
	}
	q := &plugin.Query{Name: "example.org.", Type: wire.TypeA, Class: wire.ClassINET}
	q.Msg = new(wire.Msg).SetQuestion(q.Name, q.Type)
	key := packed.Key(q.Name, q.Type, q.Class, false, false)
	s.Ask(t, "example.org A")
	clock.add(2 * time.Minute)
	old := c.find(key, clock.Now())
	waitFor(t, "the refresh", func() bool { return s.Ask(t, "example.org A").Answer[0].Header().Ttl == 60 })

	next := func(ctx context.Context, q *plugin.Query) (*wire.Msg, error) { return u.Serve(ctx, q, nil) }
	if r := c.verified(t.Context(), q, c.again(q, key, old, next)); r == nil || r.Answer[0].Header().Ttl != 60 {
		t.Errorf("answer %v, want the new one", r)
	}
	if got := u.asked.Load(); got != 2 {
		t.Errorf("%d queries, want 2", got)
	}
}

func TestCacheKeepTTL(t *testing.T) {
	s, c := caching(t, "cache 60 {\n keepttl\n }", newUpstream(t, says("A 192.0.2.7")))
	s.Ask(t, "example.org A")
	c.add(30 * time.Second)
	if ttl := s.Ask(t, "example.org A").Answer[0].Header().Ttl; ttl != 300 {
		t.Errorf("TTL %d, want the upstream's 300", ttl)
	}
}

// TestCacheKeys: what may change an answer keeps answers apart, the rest does
// not.
func TestCacheKeys(t *testing.T) {
	u := newUpstream(t, says("A 192.0.2.7"))
	s, _ := caching(t, "cache", u)
	queries := []struct {
		name   string
		change func(*wire.Msg)
		asked  int64 // upstream, in sum
	}{
		{"first", func(*wire.Msg) {}, 1},
		{"again", func(*wire.Msg) {}, 1},
		{"another case", func(m *wire.Msg) { m.Question[0].Name = "EXAMPLE.org." }, 1},
		{"EDNS", func(m *wire.Msg) { m.SetEdns0(4096, false) }, 1},
		{"AD", func(m *wire.Msg) { m.AuthenticatedData = true }, 1},
		{"DO", func(m *wire.Msg) { m.SetEdns0(1232, true) }, 2},
		{"CD", func(m *wire.Msg) { m.CheckingDisabled = true }, 3},
		{"type", func(m *wire.Msg) { m.Question[0].Qtype = wire.TypeMX }, 4},
		{"no recursion is never kept", func(m *wire.Msg) { m.RecursionDesired = false }, 5},
		{"no recursion again", func(m *wire.Msg) { m.RecursionDesired = false }, 6},
		{"the first is still there", func(*wire.Msg) {}, 6},
	}
	for _, q := range queries {
		m := new(wire.Msg)
		m.SetQuestion("example.org.", wire.TypeA)
		q.change(m)
		if r := s.Send(t.Context(), m); r.Question[0].Name != m.Question[0].Name || r.Rcode != wire.RcodeSuccess {
			t.Errorf("%s: reply %v", q.name, r)
		}
		if got := u.asked.Load(); got != q.asked {
			t.Errorf("%s: %d queries so far, want %d", q.name, got, q.asked)
		}
	}
}

// A response that may not be cached is still newer than the stale one, and a failure is never served stale.
func TestStaleEndsWithAnyResponse(t *testing.T) {
	var rcode atomic.Int64
	u := newUpstream(t, func(r *wire.Msg, tcp bool) bool {
		r.Rcode = int(rcode.Load())
		return r.Rcode != wire.RcodeSuccess || says("A 192.0.2.1")(r, tcp)
	})
	s, c := caching(t, "cache 60 {\n serve_stale 1h verify\n }", u)
	for _, step := range []struct {
		rcode int64
		want  string
	}{
		{wire.RcodeSuccess, "192.0.2.1"}, {wire.RcodeNameError, "NXDOMAIN"}, {wire.RcodeServerFailure, "SERVFAIL"},
		{wire.RcodeServerFailure, "SERVFAIL"}, {wire.RcodeSuccess, "192.0.2.1"},
	} {
		rcode.Store(step.rcode)
		if got := answers(s.Ask(t, "example.org A")); got != step.want {
			t.Errorf("got %s, want %s", got, step.want)
		}
		if c.add(2 * time.Second); step.rcode == wire.RcodeSuccess {
			c.add(time.Minute)
		}
	}
}
