package ingress

import (
	"cmp"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"nodenet/spec"
)

// rates has a token bucket for each client of a route with rate_limit. The zero value is ready for use.
type rates struct {
	mu      sync.Mutex
	buckets map[bucketKey]*rate.Limiter
	sweepAt int // the number of buckets at which some are forgotten
}

type bucketKey struct {
	route  string
	limit  spec.RateLimit // a changed one begins anew
	client netip.Prefix
}

// mostBuckets bounds the memory that clients with many addresses can take, to about 20 MB.
const mostBuckets = 1 << 16

// take counts a request. It returns 0 if the request is within its route's limit, or else when the next one will be.
func (rs *rates) take(r *route, client netip.Addr) (wait time.Duration) {
	if r.RateLimit.Requests == 0 {
		return 0
	}
	key := bucketKey{r.key, r.RateLimit, siteOf(client)}
	each := time.Duration(r.RateLimit.Per) / time.Duration(r.RateLimit.Requests)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	now, b := time.Now(), rs.buckets[key]
	if b == nil {
		if len(rs.buckets) >= rs.sweepAt {
			rs.sweep(now)
		}
		b = rate.NewLimiter(rate.Every(each), cmp.Or(r.RateLimit.Burst, r.RateLimit.Requests))
		rs.buckets[key] = b
	}
	if b.AllowN(now, 1) {
		return 0
	}
	wait = max(1, time.Duration((1-b.TokensAt(now))*float64(each)))
	// With a small burst, jitter alone would refuse a client that keeps to the rate. So a request may borrow a token
	// that is nearly there. Traefik accepts the same requests, after a delay.
	if r.RateLimit.Burst > 0 && wait <= min(each, time.Second)/2 {
		b.ReserveN(now, 1)
		return 0
	}
	return wait
}

// tooFast reports whether a request is beyond its route's rate_limit, and then tells the client how long to wait.
func (x *exchange) tooFast(w http.ResponseWriter) bool {
	if x.wait != nil && x.wait.paid == x.route.RateLimit { // a replayed request counts once
		return false
	}
	wait := x.rates.take(x.route, x.caller.addr)
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
	}
	return wait > 0
}

// sweep forgets the buckets that are full again. If too many are left, it forgets the fullest too, so that a crowd
// of new addresses does not free the clients that are at their limit.
func (rs *rates) sweep(now time.Time) {
	if rs.buckets == nil {
		rs.buckets = map[bucketKey]*rate.Limiter{}
	}
	filled := func(b *rate.Limiter) float64 { return b.TokensAt(now) / float64(b.Burst()) }
	maps.DeleteFunc(rs.buckets, func(_ bucketKey, b *rate.Limiter) bool { return filled(b) >= 1 })
	for _, level := range []float64{0.75, 0.5, 0.25, -1} {
		maps.DeleteFunc(rs.buckets, func(_ bucketKey, b *rate.Limiter) bool {
			return len(rs.buckets) > mostBuckets/2 && filled(b) >= level
		})
	}
	rs.sweepAt = max(1024, 2*len(rs.buckets))
}
