package state

import (
	"slices"
	"sync"
	"time"
)

// feedLimit bounds what a slow reader can make us keep.
const feedLimit = 8192

// Feed gives one reader the changes. They are collected until Take, with one
// signal. A reader that is too far behind has to look at everything. It is safe
// for concurrent use.
type Feed struct {
	store *Store
	c     chan struct{}

	mu      sync.Mutex
	changed []Record
	all     bool
}

// Subscribe returns a feed that begins with the next change.
func (s *Store) Subscribe() *Feed {
	f := &Feed{store: s, c: make(chan struct{}, 1)}
	s.feedsMu.Lock()
	s.feeds[f] = struct{}{}
	s.feedsMu.Unlock()
	return f
}

// C is signalled when there is something to Take.
func (f *Feed) C() <-chan struct{} { return f.c }

// Take returns the records written since the last Take, oldest first, with
// the newest snapshot. When all is true the list is incomplete: compare
// everything. A change of liveness signals with an empty list.
func (f *Feed) Take() (changed []Record, all bool, sn *Snapshot) {
	f.mu.Lock()
	changed, all = f.changed, f.all
	f.changed, f.all = nil, false
	f.mu.Unlock()
	// Taken after the list: the snapshot holds at least what the list says.
	return changed, all, f.store.Snapshot()
}

// Close ends the feed.
func (f *Feed) Close() {
	f.store.feedsMu.Lock()
	delete(f.store.feeds, f)
	f.store.feedsMu.Unlock()
}

func (f *Feed) add(recs []Record) {
	f.mu.Lock()
	if len(f.changed)+len(recs) > feedLimit {
		f.changed, f.all = nil, true
	} else if !f.all {
		f.changed = append(f.changed, recs...)
	}
	f.mu.Unlock()
}

// Coalesce delays the signals for changes by peers and of liveness, so that all readers handle many at once and share
// one view. 0 ends that. Own writes are always signalled at once.
func (s *Store) Coalesce(delay time.Duration) {
	s.feedsMu.Lock()
	defer s.feedsMu.Unlock()
	s.feedDelay = delay
}

// notify gives changed records to all feeds.
func (s *Store) notify(recs []Record) {
	s.feedsMu.Lock()
	defer s.feedsMu.Unlock()
	now := s.feedDelay == 0 ||
		slices.ContainsFunc(recs, func(r Record) bool { return r.ID.Owner == s.self || r.Version.Node == s.self })
	for f := range s.feeds {
		if f.add(recs); now {
			f.signal()
		}
	}
	if now || s.feedsDue {
		return
	}
	s.feedsDue = true
	time.AfterFunc(s.feedDelay, func() {
		s.feedsMu.Lock()
		defer s.feedsMu.Unlock()
		s.feedsDue = false
		for f := range s.feeds {
			f.signal()
		}
	})
}

func (f *Feed) signal() {
	select {
	case f.c <- struct{}{}:
	default: // a signal waits there already
	}
}
