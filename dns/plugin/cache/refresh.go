package cache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	wire "github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/spec/word"
)

// staleOptions say how answers are used after their end (RFC 8767). The zero
// value: not at all.
type staleOptions struct {
	keep    time.Duration // after the end
	verify  bool          // ask first, and answer so only when that fails
	timeout time.Duration // of asking first; 0: as long as it takes
	ttl     time.Duration // of stale answers
	recheck time.Duration // pause after a failed refresh
}

// Defaults of RFC 8767 sections 4 and 5.
const (
	staleKeep    = time.Hour
	staleTTL     = 30 * time.Second
	staleRecheck = 30 * time.Second
)

// parse reads `serve_stale [DURATION] [immediate [TTL [RECHECK]] | verify
// [TIMEOUT [TTL [RECHECK]]]]`.
func (s *staleOptions) parse(args []string) error {
	*s = staleOptions{keep: staleKeep, ttl: staleTTL, recheck: staleRecheck}
	seconds := func(to *time.Duration) func(string) error { return plugin.Into(to, plugin.Seconds(0)) }
	var err error
	if len(args) > 0 && args[0] != "immediate" && args[0] != "verify" {
		err = plugin.Into(&s.keep, plugin.Seconds(time.Second))(args[0])
		args = args[1:]
	}
	if len(args) == 0 {
		return err
	}
	rest := []func(string) error{seconds(&s.ttl), seconds(&s.recheck)}
	switch args[0] {
	case "immediate":
	case "verify":
		s.verify, rest = true, append([]func(string) error{seconds(&s.timeout)}, rest...)
	default:
		return errors.Join(err, fmt.Errorf("%s: unknown value, write immediate or verify", args[0]))
	}
	if args = args[1:]; len(args) > len(rest) {
		return errors.Join(err, fmt.Errorf("%s: too many arguments", args[len(rest)]))
	}
	return errors.Join(err, plugin.Fields(args, rest...))
}

// prefetchOptions say which answers are asked for again before their end. The
// zero value: none.
type prefetchOptions struct {
	amount  int           // hits
	gap     time.Duration // longest pause between them
	percent int           // of the lifetime that is left
}

// parse reads `prefetch AMOUNT [DURATION] [PERCENTAGE%]`.
func (f *prefetchOptions) parse(args []string) error {
	*f = prefetchOptions{gap: time.Minute, percent: 10}
	errs := []error{plugin.Into(&f.amount, word.IntIn(0, 1<<30))(args[0])}
	for _, a := range args[1:] {
		if text, ok := strings.CutSuffix(a, "%"); ok {
			errs = append(errs, plugin.Into(&f.percent, word.IntIn(10, 90))(text))
		} else {
			errs = append(errs, plugin.Into(&f.gap, plugin.Seconds(time.Second))(a))
		}
	}
	return errors.Join(errs...)
}

// due counts a hit and reports whether the answer is popular and near its
// end.
func (f *prefetchOptions) due(e *packed.Entry, now time.Time) bool {
	if f.amount == 0 {
		return false
	}
	if last := e.LastHit.Swap(now.UnixNano()); now.UnixNano()-last > int64(f.gap) {
		e.Hits.Store(0)
	}
	hits := e.Hits.Add(1)
	life, left := e.Expires.Sub(e.Stored), e.Expires.Sub(now)
	return int(hits) >= f.amount && (left <= life*time.Duration(f.percent)/100 || left <= time.Second)
}

// refresher asks again in the background, not too much at once. The zero value is
// ready.
type refresher struct {
	mu   sync.Mutex
	ctx  context.Context // ends with the block; nil: it does not run
	jobs errgroup.Group
}

const (
	maxRefresh     = 256
	refreshTimeout = 5 * time.Second
)

// Run ends the refreshes with the block.
func (c *Cache) Run(ctx context.Context) {
	r := &c.refresh
	r.mu.Lock()
	r.ctx = ctx
	r.jobs.SetLimit(maxRefresh)
	r.mu.Unlock()
	<-ctx.Done()
	r.mu.Lock()
	r.ctx = nil // no other one begins
	r.mu.Unlock()
	_ = r.jobs.Wait() // has no errors to return
}

// again asks in the background for the answer in an entry, and keeps what comes. The
// channel is closed at the end. Nil: a refresh is under way or has just failed.
func (c *Cache) again(q *plugin.Query, k string, e *packed.Entry, next plugin.Handler) <-chan struct{} {
	r := &c.refresh
	r.mu.Lock()
	defer r.mu.Unlock()
	now := c.now()
	if r.ctx == nil || now.Before(e.Again) {
		return nil
	}
	done := make(chan struct{})
	if current := c.find(k, now); current != nil && current != e { // replaced since the caller found it
		close(done)
		return done
	}
	ask := q.With(q.Msg.Question[0].Name, q.Type, q.Class)
	ask.Trace = nil
	ctx, cancel := context.WithTimeout(r.ctx, refreshTimeout)
	if !r.jobs.TryGo(func() error {
		defer close(done)
		defer cancel()
		m, err := next(ctx, ask)
		var pause time.Duration
		if err != nil || m == nil || m.Rcode == wire.RcodeServerFailure || m.Rcode == wire.RcodeRefused {
			pause = c.stale.recheck // the old answer stays
		} else if !ask.Own {
			c.keep(ask, k, m, c.now())
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		e.Again = c.now().Add(pause)
		return nil
	}) {
		cancel()
		return nil
	}
	e.Again = now.Add(refreshTimeout)
	return done
}

// verified asks before a stale answer is used; nil: that failed, or took too
// long and goes on in the background.
func (c *Cache) verified(ctx context.Context, q *plugin.Query, k string, old *packed.Entry,
	next plugin.Handler) *wire.Msg {
	answer := c.again(q, k, old, next)
	if answer == nil {
		return nil
	}
	if c.stale.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.stale.timeout)
		defer cancel()
	}
	select {
	case <-answer:
	case <-ctx.Done():
		return nil
	}
	now := c.now()
	e := c.find(k, now)
	if e == nil || !now.Before(e.Expires) {
		return nil
	}
	m, err := e.Message(q.Name, c.age(e, now))
	if err != nil {
		return nil
	}
	q.Source = "forward"
	return m
}
