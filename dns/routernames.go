package dns

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/blocklist"
	"nodenet/spec/word"
)

const (
	maxRouterNames   = 4096
	maxRouterLookups = 64 // at a time
	routerNameTime   = 2 * time.Minute
	routerRetry      = 20 * time.Second // after a lookup without a name
	routerTimeout    = 3 * time.Second
)

// routerNames has the names that a LAN's own DHCP server has for its clients. The zero value is ready.
type routerNames struct {
	mu      sync.Mutex
	byAddr  map[netip.Addr]routerName
	lookups int
}

type routerName struct {
	name string
	due  time.Time     // for the next lookup
	done chan struct{} // closed when the lookup ends; may be nil after that
}

// RouterName returns the name from a client's PTR record, if its reverse zone has an upstream of its own. It never
// waits: a client has no name until a lookup in the background has ended.
func (s *Server) RouterName(client netip.Addr) string {
	name, _ := s.routerName(client)
	return name
}

// routerName also returns a channel that is closed when the client's lookup has ended; nil: there is none.
func (s *Server) routerName(client netip.Addr) (string, <-chan struct{}) {
	reverse := plugin.ReverseName(client)
	main := s.live.Load().main
	if b := main.match(reverse); b == nil || !b.recurse || !b.delegates(reverse) {
		return "", nil
	}
	r := &s.routerNames
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.byAddr[client]
	if time.Now().Before(known.due) || r.lookups == maxRouterLookups {
		return known.name, known.done
	}
	if r.byAddr == nil || len(r.byAddr) >= maxRouterNames {
		r.byAddr = map[netip.Addr]routerName{}
	}
	done := make(chan struct{})
	r.byAddr[client] = routerName{known.name, time.Now().Add(routerRetry), done}
	r.lookups++
	go func() {
		defer close(done)
		s.lookUpClient(main, client)
	}()
	return known.name, done
}

// lookUpClient updates the name of a client. After a failure it keeps the former one.
func (s *Server) lookUpClient(t *table, client netip.Addr) {
	ctx, cancel := context.WithTimeout(blocklist.Unfiltered(context.Background()), routerTimeout)
	defer cancel()
	m, err := ownQuery(t).Lookup(ctx, plugin.ReverseName(client), wire.TypePTR)
	r := &s.routerNames
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lookups--
	if err != nil || m == nil || m.Rcode != wire.RcodeSuccess && m.Rcode != wire.RcodeNameError {
		return
	}
	found := routerName{due: time.Now().Add(routerRetry)}
	for _, rr := range m.Answer {
		if pointer, ok := rr.(*wire.PTR); ok {
			found = routerName{name: plainHost(pointer.Ptr), due: time.Now().Add(routerNameTime)}
			break
		}
	}
	r.byAddr[client] = found
}

// plainHost leaves only what a host name may have, since the client has chosen it.
func plainHost(name string) string {
	labels := wire.SplitDomainName(name)
	for i := range labels {
		labels[i] = word.AsLabel(labels[i])
	}
	return strings.Join(labels, ".")
}
