package ingress

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"
)

// Closing a probe's connection does not stop the application's work on it. So a probe stays open after its round, and
// later rounds of all routes wait for the same response.

const (
	// probeLimit is how long a probe stays open. gunicorn ends a blocked worker after the same time.
	probeLimit = 30 * time.Second
	// probeMemory is how long the duration of a backend's last probe counts.
	probeMemory = time.Hour
)

// prober has the last probe of each backend. It is safe for concurrent use, and the zero value is ready.
type prober struct {
	mu   sync.Mutex
	last map[netip.AddrPort]*probe
}

// probe is one request to a backend.
type probe struct {
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{} // closed once took and err are set
	took   time.Duration
	err    error
}

func (p *probe) inFlight() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// backoff grows with the time for which a finished probe may have blocked a worker.
func (p *probe) backoff() time.Duration { return min(overdueFactor*p.took, mostBackoff) }

// backsOff reports whether a probe has been too slow for a comparison, and its backoff lasts. The probe may be nil.
func (p *probe) backsOff() bool {
	switch {
	case p == nil:
		return false
	case p.inFlight():
		return time.Since(p.began) > controlWait
	}
	return p.took > controlWait && time.Since(p.began) < p.took+p.backoff()
}

// await returns the probe's result, or a timeout. The probe is nil if it is withheld.
func (p *probe) await(ctx context.Context, limit time.Duration) error {
	var done chan struct{}
	if p != nil {
		done = p.done
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return unanswered(limit)
	}
}

// unanswered is the error of a probe that had no response for so long.
type unanswered time.Duration

func (u unanswered) Error() string { return fmt.Sprintf("no response within %s", time.Duration(u)) }

// need is what a round wants of a backend.
type need struct {
	// urgent replaces a probe that has had its time. Another backend has shown that the probe is cheap, or this one
	// serves no clients.
	urgent bool
	// doubted is since when the backend should have responded. It is zero for a control, which is beyond doubt.
	doubted time.Time
}

// get returns the probe that a round is to wait for, and calls send if that is a new one. It returns nil while the
// backend's backoff lasts.
func (ps *prober) get(at netip.AddrPort, n need, send func(context.Context) error) *probe {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	last := ps.last[at]
	switch {
	case last == nil || time.Since(last.began) > probeMemory:
	case time.Since(last.began) < roundEvery:
		return last
	case n.urgent:
		last.cancel()
	case last.inFlight():
		return last
	case n.doubted.IsZero():
		if last.backsOff() {
			return nil
		}
	case last.err == nil && last.began.Add(last.took).After(n.doubted) && time.Since(last.began) < last.took+roundEvery:
		return last
	case last.took > cheapProbe && time.Since(n.doubted) < last.backoff():
		return nil
	}
	return ps.start(at, send)
}

// start sends a probe. The caller holds ps.mu.
func (ps *prober) start(at netip.AddrPort, send func(context.Context) error) *probe {
	if ps.last == nil {
		ps.last = map[netip.AddrPort]*probe{}
	}
	for addr, old := range ps.last {
		if time.Since(old.began) > probeMemory {
			delete(ps.last, addr)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeLimit)
	p := &probe{began: time.Now(), cancel: cancel, done: make(chan struct{})}
	ps.last[at] = p
	go func() {
		defer close(p.done)
		defer cancel()
		p.err = send(ctx)
		p.took = time.Since(p.began)
		if p.err != nil && ctx.Err() != nil {
			p.err = unanswered(p.took.Round(time.Second))
		}
	}()
	return p
}

// stop ends the probes in flight.
func (ps *prober) stop() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.last {
		p.cancel()
	}
}
