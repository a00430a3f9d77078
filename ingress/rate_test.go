package ingress

import (
	"net/http"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

func TestRateLimit(t *testing.T) {
	tab := newTable(declared(t, []string{"a.test web; rate_limit 3/m", "b.test web; rate_limit 3/m"}))
	a, b := tab.find("a.test", "/"), tab.find("b.test", "/")
	bubble.Test(t, func(t *testing.T) {
		var rs rates
		for i, step := range []struct {
			after  time.Duration
			route  *route
			client string
			wait   time.Duration
		}{
			{0, a, "2001:db8::1", 0},
			{0, a, "2001:db8::2", 0},
			{0, a, "2001:db8::3", 0},
			{0, a, "2001:db8::4", 20 * time.Second}, // one subnet is one client
			{0, a, "2001:db8:0:1::1", 0},
			{0, b, "2001:db8::1", 0},
			{15 * time.Second, a, "2001:db8::1", 5 * time.Second}, // refused requests do not count
			{5 * time.Second, a, "2001:db8::1", 0},
			{0, a, "2001:db8::1", 20 * time.Second},
		} {
			time.Sleep(step.after)
			if got := rs.take(step.route, netip.MustParseAddr(step.client)).Round(time.Millisecond); got != step.wait {
				t.Errorf("step %d: wait %s, want %s", i, got, step.wait)
			}
		}
		for i := range mostBuckets + 1000 {
			rs.take(a, netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}))
		}
		if len(rs.buckets) > mostBuckets || rs.take(a, netip.MustParseAddr("2001:db8::1")) == 0 {
			t.Errorf("after a crowd: %d buckets, or the client at its limit is forgotten", len(rs.buckets))
		}
	})
}

// TestRateLimitOutlastsChanges: a new table keeps the count, and the refusal says when to come back.
func TestRateLimitOutlastsChanges(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := declared(t, []string{"/ web; rate_limit 1/h"}, service("web", 80, at))
	s, srv := front(t, v)
	first, _, _ := ask(t, srv, "GET", "a.test", "/", nil)
	s.table.Store(newTable(v))
	second, _, h := ask(t, srv, "GET", "b.test", "/x", nil, "X-Forwarded-For", "203.0.113.7")
	if wait, _ := strconv.Atoi(h.Get("Retry-After")); first != 200 || second != 429 || wait < 3000 || wait > 3600 {
		t.Errorf("%d, then %d with Retry-After %d", first, second, wait)
	}
}

func TestBurst(t *testing.T) {
	r := newTable(declared(t, []string{"a.test web; rate_limit 10/s burst 2"})).find("a.test", "/")
	bubble.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		var rs rates
		for i, step := range []struct{ after, wait time.Duration }{
			{0, 0}, {0, 0}, {0, 100 * ms},
			{60 * ms, 0},       // a little early
			{60 * ms, 80 * ms}, // the rate holds all the same
			{time.Hour, 0}, {0, 0}, {0, 100 * ms},
		} {
			time.Sleep(step.after)
			if got := rs.take(r, netip.MustParseAddr("192.0.2.1")).Round(ms); got != step.wait {
				t.Errorf("step %d: wait %s, want %s", i, got, step.wait)
			}
		}
	})
}
