package pebble

import (
	"sync"
	"time"

	"github.com/miekg/dns"
)

// cache keeps responses as a resolver does: by the name at the end of their CNAMEs.
type cache struct {
	now     func() time.Time // nil: nothing is kept
	mu      sync.Mutex
	entries map[string]entry
}

type entry struct {
	rcode   int
	records []dns.RR
	until   time.Time
}

// exchange returns a server's response to a query for TXT records, or what the cache has in its place.
func (c *cache) exchange(q *dns.Msg, server string) (*dns.Msg, error) {
	m, _, err := (&dns.Client{Net: "tcp", Timeout: time.Minute}).Exchange(q, server)
	if err != nil || c.now == nil {
		return m, err
	}
	name, ttl, fresh := q.Question[0].Name, uint32(0), entry{rcode: m.Rcode}
	var chain []dns.RR
	for _, rr := range append(m.Answer, m.Ns...) {
		switch rr := rr.(type) {
		case *dns.CNAME:
			name, chain = rr.Target, append(chain, rr)
		case *dns.TXT:
			ttl, fresh.records = rr.Hdr.Ttl, append(fresh.records, rr)
		case *dns.SOA:
			ttl = min(rr.Hdr.Ttl, rr.Minttl)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.now().Before(c.entries[name].until) {
		fresh.until = c.now().Add(time.Duration(ttl) * time.Second)
		c.entries[name] = fresh
	}
	m.Rcode, m.Answer = c.entries[name].rcode, append(chain, c.entries[name].records...)
	return m, nil
}
