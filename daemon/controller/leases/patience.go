package leases

import (
	"maps"
	"sync"
	"time"
)

const (
	// patientFor covers the tries of a client until every node of the LAN has had its turn.
	patientFor = 15 * time.Second
	// retriesWithin is longer than any pause between two tries (RFC 2131 section 4.1).
	retriesWithin = 5 * time.Minute
	maxPatient    = 4096
)

// patience limits how long a client is left to other nodes, which may not hear it. The zero value is ready, and safe
// for concurrent use.
type patience struct {
	mu    sync.Mutex
	since map[string]time.Time // by MAC
}

// wait reports whether a client may be left to others once more.
func (p *patience) wait(mac string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.since, func(_ string, t time.Time) bool { return time.Since(t) > retriesWithin })
	if since, known := p.since[mac]; known {
		return time.Since(since) < patientFor
	}
	if len(p.since) == maxPatient {
		return false
	}
	if p.since == nil {
		p.since = map[string]time.Time{}
	}
	p.since[mac] = time.Now()
	return true
}
