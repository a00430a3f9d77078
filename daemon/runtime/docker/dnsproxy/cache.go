package dnsproxy

import (
	"slices"
	"sync"
	"time"

	wire "github.com/miekg/dns"
)

// cache has the responses of one container's upstreams. The node's cache cannot have them: with --dns or a VPN, they
// differ between containers. The zero value is empty, and safe for concurrent use.
type cache struct {
	mu      sync.Mutex
	entries map[cacheKey]cacheEntry
}

const (
	cacheSize = 256
	// cacheTime is short, because nothing reports that the container's path to its servers has changed.
	cacheTime = 30 * time.Second
)

// cacheKey has all that a response may depend on. The zero value is that of a query that is not cached.
type cacheKey struct {
	question  wire.Question
	header    wire.MsgHdr
	edns      wire.RR_Header
	tcp       bool
	flushes   uint64
	cacheable bool
}

type cacheEntry struct {
	response        *wire.Msg
	stored, expires time.Time
}

func keyOf(q request, flushes uint64) cacheKey {
	opt := q.IsEdns0()
	if !q.isOrdinary() || opt != nil && len(opt.Option) > 0 {
		return cacheKey{}
	}
	key := cacheKey{question: q.Question[0], header: q.MsgHdr, tcp: q.tcp, flushes: flushes, cacheable: true}
	key.header.Id = 0
	if opt != nil {
		key.edns = opt.Hdr
	}
	return key
}

// get returns a copy whose TTLs have aged, or nil.
func (c *cache) get(key cacheKey, now time.Time) *wire.Msg {
	c.mu.Lock()
	e, found := c.entries[key]
	c.mu.Unlock()
	if !found || !now.Before(e.expires) {
		return nil
	}
	m := e.response.Copy()
	for _, rr := range recordsOf(m) {
		rr.Header().Ttl -= uint32(now.Sub(e.stored) / time.Second)
	}
	return m
}

func (c *cache) put(key cacheKey, m *wire.Msg, now time.Time) {
	if !isDockersOwn(m) {
		c.keep(key, m, now, lifeOf(m))
	}
}

func (c *cache) keep(key cacheKey, m *wire.Msg, now time.Time, life time.Duration) {
	if !key.cacheable || life == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[cacheKey]cacheEntry{}
	}
	for random := range c.entries {
		if len(c.entries) >= cacheSize {
			delete(c.entries, random)
		}
		break
	}
	c.entries[key] = cacheEntry{response: m.Copy(), stored: now, expires: now.Add(life)}
}

// lifeOf returns how long a response may be kept. A denial needs a SOA for that (RFC 2308 section 5).
func lifeOf(m *wire.Msg) time.Duration {
	life := cacheTime
	complete := len(m.Answer) > 0 && m.Rcode == wire.RcodeSuccess
	for _, rr := range recordsOf(m) {
		ttl := rr.Header().Ttl
		if soa, ok := rr.(*wire.SOA); ok {
			ttl = min(ttl, soa.Minttl)
			complete = true
		}
		life = min(life, time.Duration(ttl)*time.Second)
	}
	if !complete || m.Truncated || m.Rcode != wire.RcodeSuccess && m.Rcode != wire.RcodeNameError {
		return 0
	}
	return life
}

// recordsOf returns those that have a TTL.
func recordsOf(m *wire.Msg) []wire.RR {
	isOPT := func(rr wire.RR) bool { return rr.Header().Rrtype == wire.TypeOPT }
	return slices.DeleteFunc(slices.Concat(m.Answer, m.Ns, m.Extra), isOPT)
}
