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

	// The journal's mutex guards these.
	unread int // records at the end of the journal
	all    bool
}

// journal has the records that a feed has yet to give to its reader, oldest first. All feeds share it, so a change is
// copied once for any number of readers. Its elements never change: readers use them without the mutex.
type journal struct {
	mu      sync.Mutex
	records []Record
}

// add makes records unread in the feeds, and drops those that all feeds have read.
func (j *journal) add(recs []Record, feeds map[*Feed]struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	needed := 0
	for f := range feeds {
		f.unread += len(recs)
		if f.all || f.unread > feedLimit {
			f.unread = 0
			f.all = true
		}
		needed = max(needed, f.unread)
	}
	if needed == 0 {
		j.records = nil
		return
	}
	earlier := needed - len(recs)
	j.records = append(j.records[len(j.records)-earlier:], recs...)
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
// everything. A change of liveness signals with an empty list. Other readers
// share the list, so it must not be modified.
func (f *Feed) Take() (changed []Record, all bool, sn *Snapshot) {
	j := &f.store.journal
	j.mu.Lock()
	if f.unread > 0 {
		changed = slices.Clip(j.records[len(j.records)-f.unread:])
	}
	all = f.all
	f.unread = 0
	f.all = false
	j.mu.Unlock()
	// Taken after the list: the snapshot holds at least what the list says.
	return changed, all, f.store.Snapshot()
}

// Close ends the feed, and drops the records that were not taken.
func (f *Feed) Close() {
	f.store.feedsMu.Lock()
	defer f.store.feedsMu.Unlock()
	delete(f.store.feeds, f)
	f.Take() // the journal no longer keeps them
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
	s.journal.add(recs, s.feeds)
	if now {
		s.signalFeeds()
	}
	if now || s.feedsDue {
		return
	}
	s.feedsDue = true
	time.AfterFunc(s.feedDelay, func() {
		s.feedsMu.Lock()
		defer s.feedsMu.Unlock()
		s.feedsDue = false
		s.signalFeeds()
	})
}

// signalFeeds wakes all readers. The caller holds feedsMu.
func (s *Store) signalFeeds() {
	for f := range s.feeds {
		select {
		case f.c <- struct{}{}:
		default: // a signal waits there already
		}
	}
}
