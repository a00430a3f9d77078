package bgp

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"nodenet/config"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
)

// redial leaves several attempts within the default restart time.
var redial = backoff.Policy{First: 200 * time.Millisecond, Most: 3 * time.Second}

var errPanic = errors.New("internal error: see the log")

// peer keeps a session with one router.
type peer struct {
	config.BGPPeer
	speaker *Speaker
	wake    chan struct{} // the plan changed

	mu       sync.Mutex
	up       bool
	graceful bool      // of the last session
	since    time.Time // of the last change of up
	err      error     // why it is down; nil: the first attempt still runs
	sessions int       // that were established
	sent     prefixSet // what the router may have from the current or the last session
	stale    bool      // it may have more, from an earlier session
	retained time.Time // until when it keeps all those without a session
}

func newPeer(s *Speaker, c config.BGPPeer) *peer {
	p := &peer{BGPPeer: c, speaker: s, wake: make(chan struct{}, 1), since: s.started}
	if s.opt.Restarted.Up(c.Addr) {
		p.retain()
	}
	return p
}

// retain notes that the router's restart timer runs.
func (p *peer) retain() {
	d := time.Duration(p.speaker.opt.Config.RestartTime)
	p.stale, p.retained = true, time.Now().Add(d)
	time.AfterFunc(d, p.speaker.opt.Changed)
}

func (p *peer) holdsRoutes() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.up || time.Now().Before(p.retained)
}

// owesWithdrawal reports whether the router may have a route that the plan lacks. Unknown routes of an earlier session
// count only in a drain, so that they delay no other command.
func (p *peer) owesWithdrawal(now *plan) bool {
	if !p.holdsRoutes() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for prefix := range p.sent {
		if !now.prefixes[prefix] {
			return true
		}
	}
	return p.stale && now.drained
}

func (p *peer) run(ctx context.Context) error {
	if p.holdsRoutes() {
		// A router drops stale routes when a second session ends before it has refreshed them (RFC 4724 section 4.2).
		select {
		case <-p.speaker.complete:
		case <-time.After(time.Duration(p.speaker.opt.Config.RestartTime) / 4):
		case <-ctx.Done():
		}
	}
	for wait := time.Duration(0); backoff.Sleep(ctx, wait); wait = redial.Next(wait) {
		began := time.Now()
		p.attempt(ctx)
		if time.Since(began) > redial.Most { // a router that ends each session at once still gets the backoff
			wait = 0
		}
	}
	return nil
}

// attempt runs one session to its end.
func (p *peer) attempt(ctx context.Context) {
	o, err := &p.speaker.opt, errPanic
	defer func() {
		if ctx.Err() == nil {
			p.setDown(err)
		}
	}()
	first := p.sessions == 0 // only this goroutine writes it
	s, failure := connect(ctx, offer{BGP: o.Config, peer: p.BGPPeer, id: o.RouterID,
		restarted: first, forwarding: !first || o.Restarted != nil})
	if failure != nil {
		err = failure
		return
	}
	defer func() { s.close(err) }()
	defer context.AfterFunc(ctx, func() { s.closeSoon() })()
	p.setUp(s)
	err = p.serve(ctx, s)
}

func (p *peer) setUp(s *session) {
	p.mu.Lock()
	p.up, p.graceful, p.since, p.err, p.sent = true, s.graceful, time.Now(), nil, prefixSet{}
	p.sessions++
	p.mu.Unlock()
	p.speaker.opt.Logger.Info("bgp: session established", "peer", p.Addr, "hold", s.hold, "graceful", s.graceful)
	p.speaker.opt.Changed()
}

func (p *peer) setDown(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil {
		p.speaker.opt.Logger.Warn("bgp: session down", "peer", p.Addr, "err", err)
	}
	// After a NOTIFICATION, routers reset connections for a while. That must not hide the cause.
	if !flushes(p.err) || !isReset(err) {
		p.err = err
	}
	if !p.up {
		return
	}
	p.up, p.since, p.retained = false, time.Now(), time.Time{}
	if p.graceful && !flushes(err) {
		p.retain()
	}
	p.speaker.opt.Changed()
}

// serve sends the plan and its changes, and returns why the session ends.
func (p *peer) serve(ctx context.Context, s *session) error {
	refresh, failed := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		err := errPanic
		p.speaker.opt.Part.Do(func() { err = s.receive(refresh) })
		failed <- err
	}()
	var keepalive <-chan time.Time
	if s.hold > 0 {
		keepalive = reconcile.Beat(s.hold / 3)
	}
	err := p.sync(s, false)
	for err == nil {
		select {
		case <-p.wake:
			err = p.sync(s, false)
		case <-refresh:
			err = p.sync(s, true)
		case <-keepalive:
			keepalive, err = reconcile.Beat(s.hold/3), s.send(packet.NewBGPKeepAliveMessage())
		case err := <-failed:
			return err
		case <-ctx.Done():
			if p.speaker.withdrawsAtEnd() {
				return errShutdown
			}
			return ctx.Err()
		}
	}
	_ = s.conn.Close() // a write failed, perhaps after a NOTIFICATION
	if cause := <-failed; flushes(cause) {
		return cause
	}
	return err
}

// sync sends what the router lacks of the plan, or all of it, and End-of-RIB after the first complete one.
func (p *peer) sync(s *session, all bool) error {
	var add, remove []netip.Prefix
	p.mu.Lock()
	now := p.speaker.plan.Load()
	for prefix := range now.prefixes {
		if prefix.Addr().Is4() == p.Addr.Is4() && (all || !p.sent[prefix]) {
			add, p.sent[prefix] = append(add, prefix), true
		}
	}
	for prefix := range p.sent {
		if !now.prefixes[prefix] {
			remove = append(remove, prefix)
		}
	}
	p.mu.Unlock()
	if err := s.update(add, s.announcement); err != nil {
		return err
	}
	if err := s.update(remove, s.withdrawal); err != nil {
		return err
	}
	if now.complete && !s.endOfRIB {
		s.endOfRIB = true
		if err := s.send(packet.NewEndOfRib(s.family())); err != nil {
			return err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, prefix := range remove {
		delete(p.sent, prefix)
	}
	p.stale = p.stale && !s.endOfRIB
	return nil
}
