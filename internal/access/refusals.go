package access

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	mostRefusals    = 256
	refusalLifetime = 24 * time.Hour
)

// Refusals remembers clients that DNS or the ingress has refused. It is safe for concurrent use.
type Refusals struct {
	mu   sync.Mutex
	last map[netip.Addr]time.Time
}

// NoteRefusal remembers a client on a private subnet of a public link, which the operator may take for a LAN.
func (t *Tracker) NoteRefusal(client netip.Addr) {
	if t.Refusals == nil || !client.IsPrivate() {
		return
	}
	t.mu.Lock()
	clients := t.clients
	t.mu.Unlock()
	if clients != nil && clients.kindBySubnet(client) == Neighbor {
		t.Refusals.add(client)
	}
}

func (r *Refusals) add(client netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil || len(r.last) == mostRefusals { // those that still try come back
		r.last = map[netip.Addr]time.Time{}
	}
	r.last[client] = time.Now()
}

// Clients returns the remembered ones.
func (r *Refusals) Clients() []netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.last, func(_ netip.Addr, at time.Time) bool { return time.Since(at) > refusalLifetime })
	return slices.Collect(maps.Keys(r.last))
}
