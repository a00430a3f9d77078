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
	// Cores share the entry of a popular name, so most hits must only read it.
	age := now.Sub(e.Stored)
	hits := e.Hits.Load()
	if since := age - time.Duration(e.LastHit.Load()); int(hits) < f.amount || since > f.gap/64 {
		if since > f.gap {
			hits = 0
		}
		hits = min(hits+1, uint32(f.amount))
		e.Hits.Store(hits)
		e.LastHit.Store(int64(age))
	}
	life := e.Expires.Sub(e.Stored)
	left := life - age
	return int(hits) >= f.amount && (left <= life*time.Duration(f.percent)/100 || left <= time.Second)
}

// refresher asks again in the background, not too much at once. The zero value is
// ready.
type refresher struct {
	mu      sync.Mutex
	ctx     context.Context // ends with the block; see prepare
	cancel  context.CancelFunc
	jobs    errgroup.Group
	running map[string]*refresh // by key
}

// refresh is one query in the background.
type refresh struct {
	done chan struct{}
	// Below is set before done is closed. All are zero after a failure.
	entry *packed.Entry
	msg   *wire.Msg         // in place of entry, if the answer may not be kept
	ede   []*wire.EDNS0_EDE // of msg
}

const (
	maxRefresh     = 256
	refreshTimeout = 5 * time.Second
)

// prepare is for the first query or Run, whichever comes first. Callers hold mu.
func (r *refresher) prepare() {
	if r.ctx != nil {
		return
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.running = map[string]*refresh{}
	r.jobs.SetLimit(maxRefresh)
}

// Run ends the refreshes with the block.
func (c *Cache) Run(ctx context.Context) {
	r := &c.refresh
	r.mu.Lock()
	if r.ctx != nil && r.ctx.Err() != nil { // the block starts again
		r.ctx = nil
	}
	r.prepare()
	r.mu.Unlock()
	<-ctx.Done()
	r.mu.Lock()
	r.cancel() // no other one begins
	r.mu.Unlock()
	_ = r.jobs.Wait() // has no errors to return
}

// again asks in the background for the answer in an entry, and keeps what comes. It returns the refresh that is
// under way; nil: one has just failed, or there are too many.
func (c *Cache) again(q *plugin.Query, k string, e *packed.Entry, next plugin.Handler) *refresh {
	if q.IsGuarded() {
		return nil
	}
	r := &c.refresh
	r.mu.Lock()
	defer r.mu.Unlock()
	now := c.now()
	r.prepare()
	if r.ctx.Err() != nil || now.Before(e.Again) || r.running[k] != nil {
		return r.running[k]
	}
	job := &refresh{done: make(chan struct{})}
	if current := c.find(k, now); current != nil && current != e && now.Before(current.Expires) {
		job.entry = current // replaced since the caller found it
		close(job.done)
		return job
	}
	ask := q.With(q.Msg.Question[0].Name, q.Type, q.Class)
	ask.Trace = nil
	ask.Resolver = nil // it ends with the client's query
	ctx, cancel := context.WithTimeout(r.ctx, refreshTimeout)
	if !r.jobs.TryGo(func() error {
		defer close(job.done)
		defer cancel()
		m, err := next(ctx, ask)
		failed := err != nil || m == nil || m.Rcode == wire.RcodeServerFailure || m.Rcode == wire.RcodeRefused
		if !failed { // otherwise the old answer stays
			c.replace(job, ask, k, m, now)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.running, k)
		if failed {
			e.Again = c.now().Add(c.stale.recheck)
		}
		return nil
	}) {
		cancel()
		return nil
	}
	r.running[k] = job
	return job
}

// replace keeps the answer of a refresh. One that may not be kept, such as a denial without SOA, still ends the old one.
func (c *Cache) replace(job *refresh, q *plugin.Query, k string, m *wire.Msg, asked time.Time) {
	if !q.Own {
		job.entry = c.keep(q, k, m, asked, c.now())
	}
	if job.entry == nil {
		job.msg = m
		job.ede = q.EDE
		c.success.Drop(k)
		c.denial.Drop(k)
	}
}

// verified waits for a refresh before a stale answer is used; nil: that failed, or took too
// long and goes on in the background. job may be nil.
func (c *Cache) verified(ctx context.Context, q *plugin.Query, job *refresh) *wire.Msg {
	if job == nil {
		return nil
	}
	if c.stale.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.stale.timeout)
		defer cancel()
	}
	select {
	case <-job.done:
	case <-ctx.Done():
		return nil
	}
	var m *wire.Msg
	switch {
	case job.entry != nil:
		m, _ = job.entry.Message(q.Name, c.age(job.entry, c.now())) // nil after an error
	case job.msg != nil:
		m = job.msg.Copy() // others wait for it too
		q.EDE = append(q.EDE, job.ede...)
	}
	if m != nil {
		q.Source = "forward"
		c.misses.Add(1)
	}
	return m
}
