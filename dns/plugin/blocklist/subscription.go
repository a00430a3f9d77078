package blocklist

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/dns/namelist"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/filestamp"
	"nodenet/internal/base/reconcile"
	"nodenet/spec"
)

var retries = backoff.Policy{First: 5 * time.Second, Most: time.Hour}

// subscription keeps one list up to date.
type subscription struct {
	*Options
	name, source string
	allow        bool
	syntax       string
	publicOnly   bool
	path         string // of the saved copy; empty: there is none
	ctx          context.Context
	cancel       context.CancelFunc
	requests     chan chan struct{} // for a download now; each is closed after it

	every  atomic.Int64                   // time.Duration
	table  atomic.Pointer[namelist.Table] // nil: none yet
	status atomic.Pointer[api.BlocklistStatus]

	// Below belongs to run.
	version version          // of the saved copy
	own     bool             // the table is from this source, and not from the list's former one
	checked time.Time        // the last success
	tried   time.Time        // the last attempt
	err     error            // its result
	stamp   *filestamp.Stamp // of a file at that time; nil for a URL, and before the first attempt
	backoff time.Duration    // 0: no failure
	jitter  float64          // the part by which the next interval is shorter
}

func newSubscription(ctx context.Context, l *Lists, b spec.Blocklist) *subscription {
	s := &subscription{Options: &l.opt, name: b.Name, source: b.Source, allow: b.Allow,
		syntax: b.Syntax, publicOnly: b.PublicOnly, requests: make(chan chan struct{})}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.every.Store(int64(b.Refresh))
	if l.dir != "" {
		s.path = filepath.Join(l.dir, s.name+"."+s.action()+"."+s.sourceHash())
	}
	return s
}

func (s *subscription) format() namelist.Format {
	return namelist.Format{Syntax: s.syntax, Allow: s.allow}
}

// follows reports whether the subscription is that of a list's present settings.
func (s *subscription) follows(b spec.Blocklist) bool {
	return s.source == b.Source && s.allow == b.Allow && s.syntax == b.Syntax && s.publicOnly == b.PublicOnly
}

// run loads the saved copy, calls restored, and follows the source. It polls the clock, because timers stand still
// while a host is suspended.
func (s *subscription) run(restored func()) {
	if err := s.guarded(s.restore); err != nil && !errors.Is(err, os.ErrNotExist) {
		s.Logger.Warn("saved blocklist is unusable", "list", s.name, "err", err)
	}
	if s.own && s.err == nil { // otherwise it is due now
		s.schedule(s.checked)
	}
	s.publish(!s.own)
	restored()
	for s.ctx.Err() == nil {
		if s.due(time.Now()) {
			s.attempt(s.version)
		}
		select {
		case done := <-s.requests:
			s.attempt(version{}) // Last-Modified misses a second change within one second
			close(done)
		case <-reconcile.Beat(reconcile.Poll):
		case <-s.ctx.Done():
		}
	}
}

func (s *subscription) guarded(f func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.Panicked("blocklist "+s.name, r)
			err = errors.New("internal error, see the log")
		}
	}()
	return f()
}

// schedule begins the next interval. The jitter keeps nodes from downloading at the same time.
func (s *subscription) schedule(from time.Time) {
	s.tried, s.jitter = from.Round(0), rand.Float64()/10
	if s.err == nil {
		s.backoff = 0
	} else {
		s.backoff = retries.Next(s.backoff)
	}
}

func (s *subscription) due(now time.Time) bool {
	wait := time.Duration(s.every.Load())
	if s.backoff > 0 {
		wait = min(wait, s.backoff)
	}
	return now.Sub(s.tried).Seconds() >= wait.Seconds()*(1-s.jitter) || now.Before(s.tried) ||
		s.fileChanged()
}

// fileChanged reports whether the source is a file that the last attempt has not seen.
func (s *subscription) fileChanged() bool {
	return filepath.IsAbs(s.source) && (s.stamp == nil || filestamp.Of(s.source) != *s.stamp)
}

// refresh waits for a download that begins after the call.
func (s *subscription) refresh(ctx context.Context) {
	done := make(chan struct{})
	select {
	case s.requests <- done:
		select {
		case <-done:
		case <-ctx.Done():
		}
	case <-s.ctx.Done():
	case <-ctx.Done():
	}
}

func (s *subscription) attempt(have version) {
	s.publish(true)
	if filepath.IsAbs(s.source) {
		s.stamp = new(filestamp.Of(s.source))
	}
	err := s.guarded(func() error { return s.update(have) })
	if s.ctx.Err() != nil {
		return
	}
	if err != nil && (s.err == nil || s.err.Error() != err.Error()) {
		s.Logger.Warn("blocklist update failed", "list", s.name, "err", err)
	}
	s.err = err
	s.saveFailure()
	s.schedule(time.Now())
	s.publish(false)
}

func (s *subscription) publish(loading bool) {
	st := &api.BlocklistStatus{Checked: spec.TimeOf(s.checked), Loading: loading}
	if t := s.table.Load(); t != nil {
		st.Entries, st.Skipped, st.Reasons = t.Entries, t.Skipped, t.Reasons
	}
	if s.err != nil {
		st.Error = s.err.Error()
	}
	s.status.Store(st)
}

// update replaces the table and the saved copy, if the source has a good list of another version than have.
func (s *subscription) update(have version) error {
	in, err := s.open(have)
	if errors.Is(err, errUnchanged) {
		s.checked = time.Now()
		_ = os.Chtimes(s.path, s.checked, s.checked) // otherwise it is checked earlier after a restart
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = in.close() }()
	saved := newDraft(s.path, header{version: in.version, Source: s.sourceHash()})
	defer saved.discard()
	t, err := namelist.Read(io.TeeReader(in, saved), s.format())
	if err == nil {
		var old *namelist.Table
		if s.own {
			old = s.table.Load()
		}
		err = in.complete(old, t)
	}
	if err != nil {
		return err
	}
	s.use(t, time.Now())
	s.own, s.version = true, version{}
	if err := saved.commit(); err != nil {
		return fmt.Errorf("it cannot be saved for the next start in %s: %w", filepath.Dir(s.path), cause(err))
	}
	s.version = in.version
	return nil
}

func (s *subscription) use(t *namelist.Table, checked time.Time) {
	s.table.Store(t)
	s.checked = checked
	s.Logger.Info("blocklist loaded", "list", s.name, "entries", t.Entries, "skipped", t.Skipped)
	if t.Entries >= namelist.Large {
		debug.FreeOSMemory() // of the old table
	}
}
