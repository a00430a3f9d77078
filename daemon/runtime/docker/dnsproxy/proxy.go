package dnsproxy

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/lb/dnsredirect"
)

const (
	renewEvery = 2 * time.Second
	// Without a daemon, queries wait in the sockets until the lease ends. It is long if the fallback has no cluster names.
	shortLease = 5 * time.Second
	longLease  = 15 * time.Second

	// Before version 28, Docker creates the namespace after its last call of the driver, and soon starts the program.
	pollEvery = 2 * time.Millisecond
	pollFor   = 30 * time.Second

	// probeEvery is the longest interval between tests of the fallback. A young container may yet load its firewall.
	probeEvery = 30 * time.Second
)

// proxy keeps the sockets and rules of one sandbox.
type proxy struct {
	*Proxies
	sandbox string
	created time.Time
	wake    chan struct{}
	done    chan struct{}
	failure atomic.Pointer[error]

	mu      sync.Mutex
	path    string // of the namespace
	retired bool
	server  *server // nil: the namespace is not open yet
	lease   dnsredirect.Lease
	applied dnsredirect.Rules

	leaseEnds time.Time
	purgeAt   time.Time // when the flows from before the lease are ended; zero: there are none
	probeAt   time.Time
	via       string // see namespace.interfaceTo
}

func newProxy(ps *Proxies, sandbox string) *proxy {
	return &proxy{Proxies: ps, sandbox: sandbox, created: time.Now(), wake: make(chan struct{}, 1), done: make(chan struct{})}
}

// enter starts the proxy in the namespace at path, unless it runs. False: it has retired.
func (p *proxy) enter(path string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.retired {
		return false
	}
	if p.path == "" {
		go p.run()
	}
	p.path = path
	p.failure.Store(new(p.sync()))
	reconcile.Wake(p.wake)
	return true
}

// recheck has the fallback tested now.
func (p *proxy) recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.probeAt = time.Time{}
	reconcile.Wake(p.wake)
}

func (p *proxy) run() {
	defer close(p.done)
	defer p.forget(p.sandbox)
	for {
		wait := renewEvery
		p.part.Do(func() {
			p.probe()
			wait = p.step()
		})
		if wait == 0 {
			return
		}
		select {
		case <-time.After(wait):
		case <-p.wake:
		case <-p.ending:
			p.part.Do(p.release)
			return
		}
	}
}

// step returns the time until the next one; 0: the container has left.
func (p *proxy) step() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.containers.Address(p.sandbox).IsValid() {
		p.retire(dnsredirect.Remove)
		return 0
	}
	p.failure.Store(new(p.sync()))
	if p.server == nil && time.Since(p.created) < pollFor {
		return pollEvery
	}
	now := time.Now()
	return now.Truncate(renewEvery).Add(renewEvery).Sub(now) // all proxies share one wake-up
}

// probe tests whether the container reaches the fallback, if that is due.
func (p *proxy) probe() {
	facts, _ := p.containers.Facts(p.sandbox)
	p.mu.Lock()
	s := p.server
	due := time.Now().After(p.probeAt)
	p.mu.Unlock()
	if s == nil || !due || facts == nil || facts.OwnServers {
		return
	}
	resolver := p.Fallback()
	if !resolver.IsValid() {
		return
	}
	via := s.ns.interfaceTo(context.Background(), resolver)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.via = via
	p.probeAt = time.Now().Add(min(time.Since(p.created), probeEvery))
}

// rules returns those that the sandbox needs now. The caller holds mu, as for all methods below but release.
func (p *proxy) rules() dnsredirect.Rules {
	r := dnsredirect.Rules{UDP: p.server.udpPort(), TCP: p.server.tcpPort(), Lease: longLease}
	resolver := p.Fallback()
	if !resolver.IsValid() || p.via == "" {
		return r
	}
	r.Lease = shortLease
	r.Fallback = dnsredirect.Fallback{Resolver: resolver, Interface: p.via, Except: p.applied.Fallback.Except}
	if facts, _ := p.containers.Facts(p.sandbox); facts != nil {
		r.Fallback.Except = facts.Foreign
	}
	return r
}

// sync opens the sockets, applies the rules and renews the lease.
func (p *proxy) sync() error {
	if p.server == nil {
		s, err := listen(p.Proxies, p.sandbox, p.path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the container has not started yet, or has ended
		}
		if err != nil {
			return err
		}
		p.server = s
		p.lease = dnsredirect.Lease{Socket: s.udp}
	}
	want := p.rules()
	now := time.Now()
	inForce := p.applied.Lease > 0 && p.lease.Renew()
	if !inForce || now.After(p.leaseEnds) {
		p.purgeAt = now.Add(renewEvery) // single queries have their responses by then
	}
	if !inForce || !reflect.DeepEqual(want, p.applied) {
		if err := p.server.ns.do(func() error { return dnsredirect.Apply(want) }); err != nil {
			return err
		}
		p.applied = want
		if !p.lease.Renew() {
			return errors.New("its own firewall keeps loopback traffic out of NAT")
		}
	}
	p.leaseEnds = now.Add(want.Lease)
	if p.purgeAt.IsZero() || now.Before(p.purgeAt) {
		return nil
	}
	p.purgeAt = time.Time{}
	return p.server.ns.endFlows(func(to netip.AddrPort) bool { return to.Port() != want.UDP })
}

// release ends the proxy with the daemon.
func (p *proxy) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil || !p.handOver {
		p.retire(func() error {
			r := p.rules()
			r.Lease = 0
			return dnsredirect.Apply(r)
		})
		return
	}
	p.retired = true
	p.server.drain()
	p.lease.Renew()
	p.server.close()
}

// retire closes the sockets for good, after divert has sent new flows elsewhere. If that fails, the lease still ends.
func (p *proxy) retire(divert func() error) {
	p.retired = true
	s := p.server
	if s == nil {
		return
	}
	_ = s.ns.do(divert)
	time.Sleep(linger) // queries that are on their way
	s.drain()
	_ = s.ns.endFlows(func(to netip.AddrPort) bool { return to.Port() == s.udpPort() })
	s.dropKept()
	s.close()
}
