package cache

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/dns/plugin/plugintest"
)

// clock is a time that tests move.
type clock struct {
	mu  sync.Mutex
	now time.Time
}

func (c *clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *clock) add(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

// upstream stands behind the cache. Its answers a test decides.
type upstream struct {
	reply func(r *wire.Msg, tcp bool) bool
	asked atomic.Int64
}

func newUpstream(_ testing.TB, reply func(r *wire.Msg, tcp bool) bool) *upstream {
	return &upstream{reply: reply}
}

func (u *upstream) Serve(_ context.Context, q *plugin.Query, _ plugin.Handler) (*wire.Msg, error) {
	u.asked.Add(1)
	r := new(wire.Msg)
	r.SetReply(q.Msg)
	u.reply(r, false)
	return r, nil
}

// caching runs a cache in front of an upstream.
func caching(t testing.TB, text string, u plugin.Plugin) (*plugintest.Block, *clock) {
	t.Helper()
	c := &clock{now: time.Unix(1e9, 0)}
	b := plugintest.Run(t, text+"\nupstream", plugin.Env{}, map[string]plugintest.ParseFunc{
		"cache": Parse, "upstream": func(*plugin.Setup, config.Directive) plugin.Plugin { return u },
	})
	b.Plugins[0].Plugin.(*Cache).now = c.Now
	return b, c
}

var (
	says, rr         = plugintest.Says, plugintest.RR
	answers, waitFor = plugintest.Data, plugintest.WaitFor
)

func TestCacheTTL(t *testing.T) {
	u := newUpstream(t, func(r *wire.Msg, _ bool) bool {
		r.Answer = []wire.RR{rr("example.org. 300 IN CNAME a.example."), rr("a.example. 20 IN A 192.0.2.7")}
		return true
	})
	s, c := caching(t, "cache", u)
	ttls := func() string {
		var out []string
		for _, a := range s.Ask(t, "Example.ORG A").Answer {
			out = append(out, fmt.Sprintf("%s %d", a.Header().Name, a.Header().Ttl))
		}
		return strings.Join(out, ", ")
	}
	steps := []struct {
		wait time.Duration
		want string
		sent int64
	}{
		{0, "Example.ORG. 20, a.example. 20", 1}, // as long as the whole answer lives
		{0, "Example.ORG. 20, a.example. 20", 1},
		{12 * time.Second, "Example.ORG. 8, a.example. 8", 1},
		{7 * time.Second, "Example.ORG. 1, a.example. 1", 1},
		{time.Second, "Example.ORG. 20, a.example. 20", 2},
	}
	for i, st := range steps {
		c.add(st.wait)
		got := ttls()
		// The case of the upstream's own records stays as it was sent.
		if !strings.EqualFold(got, st.want) || u.asked.Load() != st.sent {
			t.Errorf("step %d: %s after %d queries, want %s after %d", i, got, u.asked.Load(), st.want, st.sent)
		}
	}
	if p := s.Plugins[0].Plugin.(*Cache); p.hits.Load() != 3 || p.misses.Load() != 2 {
		t.Errorf("%d hits, %d misses, want 3 and 2", p.hits.Load(), p.misses.Load())
	}
}

// TestCacheNegative: RFC 2308 — the SOA decides, without one nothing is kept.
func TestCacheNegative(t *testing.T) {
	soa := "example. 600 IN SOA ns.example. mbox.example. 1 2 3 4 60"
	tests := []struct {
		name, line string
		rcode      int
		soa        string
		keeps      time.Duration
	}{
		{"NXDOMAIN", "cache", wire.RcodeNameError, soa, 60 * time.Second},
		{"NODATA", "cache", wire.RcodeSuccess, soa, 60 * time.Second},
		{"the SOA's own TTL is less", "cache", wire.RcodeNameError, strings.Replace(soa, "600", "10", 1),
			10 * time.Second},
		{"limit of the directive", "cache 30", wire.RcodeNameError, soa, 30 * time.Second},
		{"limit of denial", "cache 3600 {\n denial 100 5\n }", wire.RcodeNameError, soa, 5 * time.Second},
		{"no SOA", "cache", wire.RcodeNameError, "", 0},
		{"disabled", "cache {\n disable denial\n }", wire.RcodeNameError, soa, 0},
		{"SERVFAIL", "cache", wire.RcodeServerFailure, "", time.Second},
		{"SERVFAIL, longer", "cache {\n servfail 10s\n }", wire.RcodeServerFailure, "", 10 * time.Second},
		{"SERVFAIL, not", "cache {\n servfail 0\n }", wire.RcodeServerFailure, "", 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			u := newUpstream(t, func(r *wire.Msg, _ bool) bool {
				r.Rcode = tt.rcode
				if tt.soa != "" {
					r.Ns = []wire.RR{rr(tt.soa)}
				}
				return true
			})
			s, c := caching(t, tt.line, u)
			s.Ask(t, "no.example A")
			if tt.keeps > 0 {
				c.add(tt.keeps - time.Millisecond)
				if r := s.Ask(t, "no.example A"); r.Rcode != tt.rcode || u.asked.Load() != 1 {
					t.Errorf("%s after %d queries, want one from the cache", wire.RcodeToString[r.Rcode],
						u.asked.Load())
				}
				c.add(time.Millisecond)
			}
			if s.Ask(t, "no.example A"); u.asked.Load() != 2 {
				t.Errorf("%d queries, want 2: kept for longer than %s", u.asked.Load(), tt.keeps)
			}
		})
	}
}

// TestCacheKey: what changes the answer is part of the key.
func TestCacheKey(t *testing.T) {
	u := newUpstream(t, says("A 192.0.2.7"))
	s, _ := caching(t, "cache", u)
	want := int64(0)
	for _, do := range []bool{false, true} {
		for _, cd := range []bool{false, true} {
			for _, qtype := range []uint16{wire.TypeA, wire.TypeTXT} {
				m := new(wire.Msg)
				m.SetQuestion("example.org.", qtype)
				m.CheckingDisabled = cd
				if do {
					m.SetEdns0(1232, true)
				}
				want++
				s.Send(t.Context(), m.Copy())
				s.Send(t.Context(), m)
				if u.asked.Load() != want {
					t.Errorf("do %v cd %v type %d: %d queries, want %d", do, cd, qtype, u.asked.Load(), want)
				}
			}
		}
	}
}

// holder answers from own data.
type holder struct{ *upstream }

func (holder) Holds(name string) bool { return name == "own.example." }

// TestCacheLeavesOwnNamesAlone: a change of what the node knows is seen at once.
func TestCacheLeavesOwnNamesAlone(t *testing.T) {
	u := newUpstream(t, says("A 192.0.2.7"))
	s, _ := caching(t, "cache", holder{u})
	for range 2 {
		s.Ask(t, "own.example A")
		s.Ask(t, "other.example A")
	}
	if got := u.asked.Load(); got != 3 {
		t.Errorf("%d questions went on, want 3", got)
	}
}

// TestRespond: the receive loop gets what Serve would answer, and is sent to the
// chain for what that has to look at.
func TestRespond(t *testing.T) {
	u := newUpstream(t, func(r *wire.Msg, _ bool) bool {
		if r.Question[0].Name == "no.example." {
			r.Rcode, r.Ns = wire.RcodeNameError, []wire.RR{rr("example. 600 IN SOA ns.example. mbox.example. 1 2 3 4 60")}
			return true
		}
		return says("A 192.0.2.7")(r, false)
	})
	s, c := caching(t, "cache 100 {\n serve_stale\n prefetch 3 1m 20%\n }", u)
	p := s.Plugins[0].Plugin.(*Cache)
	steps := []struct {
		question string
		wait     time.Duration
		want     plugin.Verdict
		ttl      uint32
	}{
		{"a.example A", 0, plugin.Next, 0},
		{"a.example A", 0, plugin.Answered, 100},
		{"a.example AAAA", 0, plugin.Next, 0},
		{"a.example A", 70500 * time.Millisecond, plugin.Answered, 30},
		{"a.example A", 10 * time.Second, plugin.ToChain, 0}, // to be asked for again
		{"no.example A", 0, plugin.Next, 0},
		{"no.example A", time.Second, plugin.Denied, 59},
		{"no.example A", time.Minute, plugin.ToChain, 0}, // stale
	}
	for i, st := range steps {
		c.add(st.wait)
		m := plugintest.Query(t, st.question).Msg
		b, err := m.Pack()
		if err != nil {
			t.Fatal(err)
		}
		w := &packed.Writer{Now: c.Now(), Out: make([]byte, packed.Bufsize), Turn: 1}
		if !w.Read(b) || !w.Limit(0) {
			t.Fatalf("%s is not plain", st.question)
		}
		n, got := p.Respond(w)
		if got != st.want {
			t.Errorf("step %d, %s: verdict %d, want %d", i, st.question, got, st.want)
		}
		want := s.Send(t.Context(), m)
		if n == 0 {
			continue
		}
		r := new(wire.Msg)
		if err := r.Unpack(w.Out[:n]); err != nil {
			t.Fatal(err)
		}
		if plugintest.Text(r) != plugintest.Text(want) || append(r.Answer, r.Ns...)[0].Header().Ttl != st.ttl {
			t.Errorf("step %d, %s: %s, want TTL %d and %s", i, st.question, r, st.ttl, want)
		}
	}
}
