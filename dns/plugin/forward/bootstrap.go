package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/base/backoff"
	"nodenet/internal/health"
)

const (
	maxHostAddrs = 4 // of one family
	maxHostTTL   = time.Hour
)

var (
	unresolved  = health.Failure("dns-upstream-unresolved")
	lookupRetry = backoff.Policy{First: 250 * time.Millisecond, Most: refreshEvery}
)

// host is the name of an upstream. It is resolved in the background and never on behalf of a query, so a bootstrap
// server that forwards to this node causes no loop.
type host struct {
	name  string
	addrs atomic.Pointer[[2][]netip.Addr] // the last good ones, IPv4 and IPv6; nil: none yet
	tried chan struct{}                   // closed when queries need not wait for the first lookup
	done  func()                          // closes tried, once
}

// attachHosts creates the hosts. After a reload they start with the addresses that they had.
func (f *Forward) attachHosts() {
	f.hosts = make(map[string]*host)
	for _, t := range f.to {
		if t.host == "" {
			continue
		}
		h := &host{name: t.host, tried: make(chan struct{})}
		h.done = sync.OnceFunc(func() { close(h.tried) })
		f.hosts[h.name] = h
		for old := range plugin.Select[*Forward](f.env.Running()) {
			if o := old.hosts[h.name]; o != nil && o.addrs.Load() != nil && slices.Equal(old.bootstrap, f.bootstrap) {
				h.addrs.Store(o.addrs.Load())
				h.done()
			}
		}
	}
	f.starting.Store(int32(len(f.hosts)))
}

// awaitHosts delays a query until the first lookups have ended, unless it may be one of them.
func (f *Forward) awaitHosts(ctx context.Context, name string) {
	if f.starting.Load() == 0 || f.hosts[name[:len(name)-1]] != nil {
		return
	}
	for _, h := range f.hosts {
		select {
		case <-h.tried:
		case <-ctx.Done():
		}
	}
}

// unresolved reports whether a host has no address yet.
func (f *Forward) unresolved() bool {
	return slices.ContainsFunc(f.to, func(t target) bool { return t.host != "" && f.hosts[t.host].addrs.Load() == nil })
}

// watchHost resolves a host when its TTL has passed, and while none of its addresses responds.
func (f *Forward) watchHost(ctx context.Context, h *host) {
	started := sync.OnceFunc(func() { h.done(); f.starting.Add(-1) })
	defer started()
	usable := func(u *upstream) bool { return u.host == h.name && !u.down.Load() }
	var due time.Time
	for pause := time.Duration(0); backoff.Sleep(ctx, pause); {
		if time.Now().Before(due) && slices.ContainsFunc(*f.upstreams.Load(), usable) {
			continue
		}
		ttl, err := f.resolveHost(ctx, h)
		if ctx.Err() != nil {
			return
		}
		due, pause = time.Now().Add(ttl), lookupRetry.Next(pause)
		switch {
		case err == nil:
			pause = refreshEvery
		case h.addrs.Load() != nil:
			err = plugin.AsNotice(fmt.Errorf("%w; its last addresses are used", err))
		default:
			err = plugin.Problem{Code: unresolved, Err: err}
		}
		f.env.Note(f.problemKey()+": resolve "+h.name, err, "check the name, or give the address of a DNS server that "+
			"resolves it: `bootstrap ADDRESS` in `forward`, or `nodectl dns upstream set --bootstrap ADDRESS`")
		f.refresh()
		started()
		f.wakeUp()
	}
}

// bootstrapFor returns the servers that resolve a host: those of `bootstrap`, or else the directive's plain upstreams
// and those of the host's resolv.conf.
func (f *Forward) bootstrapFor(h *host) (servers []netip.AddrPort) {
	if len(f.bootstrap) > 0 {
		return f.bootstrap
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, t := range f.resolveTargets(slices.Concat(f.to, []target{{file: hostResolvConf}}), plugin.RouteDirect) {
		loops := f.isOwn(t.addr) && plugin.InZone(f.from, h.name+".")
		if t.host == "" && !t.secure && !loops && !slices.Contains(servers, t.addr) {
			servers = append(servers, t.addr)
		}
	}
	return servers
}

// lookup is the result of a query for the addresses of one family.
type lookup struct {
	addrs []netip.Addr
	ttl   time.Duration
	err   error
}

// resolveHost updates the addresses of a host. A family whose lookup fails keeps its addresses.
func (f *Forward) resolveHost(ctx context.Context, h *host) (ttl time.Duration, _ error) {
	servers := f.bootstrapFor(h)
	if len(servers) == 0 {
		return 0, errors.New("no bootstrap server is set, and resolv.conf lists no server other than this node")
	}
	var found [2]lookup
	var wg sync.WaitGroup
	for i, qtype := range []uint16{wire.TypeA, wire.TypeAAAA} {
		wg.Go(func() { found[i] = f.lookupAny(ctx, servers, h.name, qtype) })
	}
	wg.Wait()
	if len(found[0].addrs)+len(found[1].addrs) == 0 {
		return 0, cmp.Or(found[0].err, found[1].err, errors.New("the name has no address, or is blocked"))
	}
	addrs, ttl := *cmp.Or(h.addrs.Load(), new([2][]netip.Addr)), maxHostTTL
	for i, l := range found {
		if l.err == nil {
			addrs[i], ttl = l.addrs, min(ttl, l.ttl)
		}
	}
	h.addrs.Store(&addrs)
	return ttl, nil
}

// lookupAny queries all servers at once. The first addresses count, then an empty response, then the first server's
// error.
func (f *Forward) lookupAny(ctx context.Context, servers []netip.AddrPort, name string, qtype uint16) lookup {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	all := make([]lookup, len(servers))
	var wg sync.WaitGroup
	for i, server := range servers {
		wg.Go(func() {
			if all[i] = f.lookupAt(ctx, server, name, qtype); len(all[i].addrs) > 0 {
				cancel()
			}
		})
	}
	wg.Wait()
	best := all[0]
	for _, l := range all {
		if len(best.addrs) == 0 && l.err == nil {
			best = l
		}
	}
	return best
}

func (f *Forward) lookupAt(ctx context.Context, server netip.AddrPort, name string, qtype uint16) lookup {
	u := &upstream{target: target{addr: server}, dial: &f.dial}
	defer u.retire()
	r, err := u.exchange(ctx, new(wire.Msg).SetQuestion(name+".", qtype), f.forceTCP)
	if err != nil {
		return lookup{err: fmt.Errorf("no response from the bootstrap server %s", server)}
	}
	if r.Rcode != wire.RcodeSuccess {
		return lookup{err: fmt.Errorf("the bootstrap server %s responds %s", server, wire.RcodeToString[r.Rcode])}
	}
	l := lookup{ttl: maxHostTTL}
	for _, rr := range r.Answer {
		l.ttl = min(l.ttl, time.Duration(rr.Header().Ttl)*time.Second)
		var a netip.Addr
		switch rr := rr.(type) {
		case *wire.A:
			a, _ = netip.AddrFromSlice(rr.A)
		case *wire.AAAA:
			a, _ = netip.AddrFromSlice(rr.AAAA)
		}
		if a = a.Unmap(); a.IsValid() && !a.IsUnspecified() { // filters block DoH servers with 0.0.0.0
			l.addrs = append(l.addrs, a)
		}
	}
	slices.SortFunc(l.addrs, netip.Addr.Compare)
	l.addrs = l.addrs[:min(len(l.addrs), maxHostAddrs)]
	return l
}

// addressesOf returns a target for each address of a host. While some have a route, it leaves out the others, such as
// IPv6 addresses on a node without IPv6.
func (f *Forward) addressesOf(t target) []target {
	addrs := f.hosts[t.host].addrs.Load()
	if addrs == nil {
		return nil
	}
	var all, routed []target
	for _, a := range slices.Concat(addrs[:]...) {
		t.addr = netip.AddrPortFrom(a, t.addr.Port())
		all = append(all, t)
		if c, err := f.dial.dialer("udp").Dial("udp", t.addr.String()); err == nil { // sends nothing
			c.Close()
			routed = append(routed, t)
		}
	}
	if len(routed) == 0 {
		return all
	}
	return routed
}
