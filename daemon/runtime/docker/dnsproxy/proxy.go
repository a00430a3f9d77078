package dnsproxy

import (
	"context"
	"errors"
	"io/fs"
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

	redirect dnsredirect.Redirect
	fallback *dnsredirect.Fallback // nil: that of an earlier process, or none

	leaseEnds time.Time
	purgeAt   time.Time // when the flows from before the lease are ended; zero: there are none
	probeAt   time.Time
	probed    bool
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
	err := p.sync()
	if err == nil && p.server != nil {
		err = p.syncFallback()
	}
	p.failure.Store(&err)
	if err == nil && p.server == nil && time.Since(p.created) < pollFor {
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
	p.probed = true
	p.via = via
	p.probeAt = time.Now().Add(min(time.Since(p.created), probeEvery))
}

// syncFallback keeps the rules for an outage. The caller holds mu, as for all methods below but release.
func (p *proxy) syncFallback() error {
	var want dnsredirect.Fallback
	resolver := p.Fallback()
	facts, _ := p.containers.Facts(p.sandbox)
	switch {
	case !resolver.IsValid():
	case !p.probed || facts == nil:
		return nil // queries may still be on their way by the rules of an earlier process
	case p.via != "":
		want = dnsredirect.Fallback{Resolver: resolver, Interface: p.via, Except: facts.Foreign}
	}
	if reflect.DeepEqual(&want, p.fallback) {
		return nil
	}
	if err := p.server.ns.do(want.Apply); err != nil {
		return err
	}
	p.fallback = &want
	return nil
}

// sync opens the sockets, applies the redirect and renews the lease.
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
	want := dnsredirect.Redirect{UDP: p.server.udpPort(), TCP: p.server.tcpPort(), Lease: longLease}
	if p.via != "" && p.Fallback().IsValid() {
		want.Lease = shortLease
	}
	now := time.Now()
	inForce := p.redirect.Lease > 0 && p.lease.Renew()
	if !inForce && p.fallback != nil { // the container has flushed its rules
		if err := p.server.ns.do(p.fallback.Apply); err != nil {
			return err
		}
	}
	if !inForce || want != p.redirect {
		if err := p.server.ns.do(want.Apply); err != nil {
			return err
		}
		p.redirect = want
		if !p.lease.Renew() {
			return errors.New("its own firewall keeps loopback traffic out of NAT")
		}
	}
	begins := !inForce || now.After(p.leaseEnds)
	p.leaseEnds = now.Add(want.Lease)
	return p.takeFlows(now, begins)
}

// takeFlows ends those from before the lease. One that waits for its first response gets some time for that.
func (p *proxy) takeFlows(now time.Time, leaseBegins bool) error {
	switch {
	case leaseBegins:
		p.purgeAt = now.Add(renewEvery)
	case p.purgeAt.IsZero() || now.Before(p.purgeAt):
		return nil
	default:
		p.purgeAt = time.Time{}
	}
	return p.server.ns.endFlows(func(port uint16, answered bool) bool {
		return port != p.redirect.UDP && (answered || !leaseBegins)
	})
}

// release ends the proxy with the daemon.
func (p *proxy) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server != nil {
		_ = p.syncFallback() // or else the last one stays
	}
	if p.server == nil || !p.handOver {
		p.retire(dnsredirect.Redirect{}.Apply)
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
	_ = s.ns.endFlows(func(port uint16, _ bool) bool { return port == s.udpPort() })
	s.dropKept()
	s.close()
}
