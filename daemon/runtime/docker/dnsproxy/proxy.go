package dnsproxy

import (
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/lb/dnsredirect"
)

const (
	checkEvery = 2 * time.Second

	// Before version 28, Docker creates the namespace after its last call of the driver, and soon starts the program.
	pollEvery = 2 * time.Millisecond
	pollFor   = 30 * time.Second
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
	open    *sandbox // nil: the namespace is not open yet
	applied bool     // its rules, by this process

	purgeAt time.Time // when the flows from before the rules are ended; zero: there are none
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

func (p *proxy) run() {
	defer close(p.done)
	defer p.forget(p.sandbox)
	for {
		wait := checkEvery
		p.part.Do(func() { wait = p.step() })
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
		p.retire()
		return 0
	}
	err := p.sync()
	p.failure.Store(&err)
	if err == nil && p.open == nil && time.Since(p.created) < pollFor {
		return pollEvery
	}
	now := time.Now()
	return now.Truncate(checkEvery).Add(checkEvery).Sub(now) // all proxies share one wake-up
}

// sync opens the sockets and applies the redirect. The caller holds mu, as for all methods below but release.
func (p *proxy) sync() error {
	if p.open == nil {
		s, err := p.listen(p.sandbox, p.path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the container has not started yet, or has ended
		}
		if err != nil {
			return err
		}
		p.open = s
	}
	inForce := p.applied && p.open.probe.InForce() // the container may flush its rules
	if !inForce {
		if err := p.open.do(p.open.redirect().Apply); err != nil {
			return err
		}
		p.applied = true
		if !p.open.probe.InForce() {
			return errors.New("its own firewall keeps loopback traffic out of NAT")
		}
	}
	return p.takeFlows(time.Now(), !inForce)
}

// takeFlows ends those from before the rules. One that waits for its first response gets some time for that.
func (p *proxy) takeFlows(now time.Time, rulesBegin bool) error {
	switch {
	case rulesBegin:
		p.purgeAt = now.Add(checkEvery)
	case p.purgeAt.IsZero() || now.Before(p.purgeAt):
		return nil
	default:
		p.purgeAt = time.Time{}
	}
	own := p.open.redirect().UDP
	return p.open.endFlows(func(port uint16, answered bool) bool { return port != own && (answered || !rulesBegin) })
}

// release ends the proxy with the daemon.
func (p *proxy) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil || !p.handOver {
		p.retire()
		return
	}
	p.retired = true
	p.open.server.Drain()
	p.open.close()
}

// retire returns the container to Docker's resolver, and closes the sockets for good.
func (p *proxy) retire() {
	p.retired = true
	s := p.open
	if s == nil {
		return
	}
	_ = s.do(dnsredirect.Remove) // the namespace may be gone
	time.Sleep(linger)           // queries that are on their way
	s.server.Drain()
	own := s.redirect().UDP
	_ = s.endFlows(func(port uint16, _ bool) bool { return port == own })
	s.dropKept(p.Keeper)
	s.close()
}
