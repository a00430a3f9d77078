package state

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Errors by which callers branch.
var (
	// ErrGap: a delta begins after what we hold; ask for what lies between.
	ErrGap = errors.New("delta does not join on to what is held")
	// ErrClosed: the store is closed.
	ErrClosed = errors.New("state store is closed")
	// ErrForeignWriter: a peer holds records of our own ID that we never wrote.
	ErrForeignWriter = errors.New("another process writes with this node's identity")
)

const (
	// maxBatch bounds how many requests one group commit takes along.
	maxBatch = 256
	// saveDelay is how long records of other owners may wait for the Log, and
	// saveRecords how many of them, so that they are saved together. After a crash
	// the peers send the lost ones again.
	saveDelay   = 50 * time.Millisecond
	saveRecords = 4096
	// saveRetry is the wait after a save that failed, when nothing else saves.
	saveRetry = 5 * time.Second
)

// Options configures a Store.
type Options struct {
	Self    NodeID
	Epoch   uint64   // of our own writes; see SetEpoch
	Log     Log      // nil: NoLog
	Spill   Spill    // nil: none
	Clock   *Clock   // nil: a clock that reads time.Now
	Records []Record // what the Log held at start
	Heads   []Head   // heads that the Log held at start
	Logger  *slog.Logger
	// Key signs our own head; Self is the hash of its public half. Nil, for
	// tests: nothing is signed or verified.
	Key ed25519.PrivateKey
	// Cluster is the cluster's ID, which signatures name; empty: see SetCluster.
	Cluster string
	// Boot names the boot of this machine. Views leave out this node's
	// endpoints of another one.
	Boot string
	// TombstoneAge is how long tombstones of shared records are kept at least.
	// A later horizon is refused, whoever has it.
	TombstoneAge time.Duration
	// Features are those of this node. Nil: those of this version.
	Features []Feature
}

// Store is the tables of one node. One goroutine commits; everything else
// reads immutable snapshots. All methods are safe for concurrent use.
type Store struct {
	self     NodeID
	log      Log
	clock    *Clock
	logger   *slog.Logger
	key      ed25519.PrivateKey // nil: nothing is signed
	deriver  *deriver
	features []Feature
	cur      atomic.Pointer[Snapshot]
	epoch    atomic.Uint64
	cluster  atomic.Pointer[string]
	wrote    atomic.Bool // an own record was written in this epoch

	saveErr atomic.Pointer[error] // of the last commit; nil: it went well

	queue  chan *request
	closed chan struct{}
	done   chan struct{}
	close  sync.Once
	audits sync.WaitGroup

	interner interner

	feedsMu   sync.Mutex
	feeds     map[*Feed]struct{}
	journal   journal
	feedDelay time.Duration // see Coalesce
	feedsDue  bool          // a timer will signal the feeds

	// How far our own history went when it was last known to be whole: at
	// start, and after a Reissue; the committer's own.
	loaded   Mark
	began    uint64 // epoch of this run's first own write
	reissues int
	catching HLC // see CatchUp; the committer's own

	tombstoneAge time.Duration
	reset        atomic.Pointer[HorizonReset]

	// Changes by peers and reports that are in memory only; the committer's own.
	unsaved unsaved
	due     *time.Timer // when to save them
	waiting bool        // due is set
	saving  pendingSave
	saved   Mark // how far the Log has our own history
	refused Mark // the highest own one in a Commit that failed

	spill    Spill
	spilling *diskCall // the last write to it
	spilled  bool      // it is not empty

	summer summer
}

// request is a change for the committer: merge applies what peers hold too, write what
// is new with this node; see commit.
type request struct {
	merge, write func(*batch) error // one of them
	durable      bool               // done only when the Log has what it led to, as every write is
	report       bool               // a write that is published even if the Log fails

	rev  uint64
	err  error
	done chan struct{}
}

// Op is one change of a Write.
type Op struct {
	Class  Class
	Kind   Kind
	Key    string
	Value  any // nil with Delete
	Delete bool
	// Overrules marks a Cluster record that undoes a command. Other nodes report what it replaces as a Loss.
	Overrules bool
	// Gen is the generation of a Lease or Ring record; 0 means one above the
	// current one.
	Gen uint64
	// Intent marks a user's change of a Cluster record, which is written even if it changes nothing here.
	Intent bool
}

// Put returns an Op that stores v.
func Put(c Class, k Kind, key string, v any) Op { return Op{Class: c, Kind: k, Key: key, Value: v} }

// Del returns an Op that leaves a tombstone. Deleting what is not there is no change.
func Del(c Class, k Kind, key string) Op { return Op{Class: c, Kind: k, Key: key, Delete: true} }

// NewStore loads the records and starts the committer. A record whose ID is
// impossible is left out with a warning: nothing of it is lost on disk.
func NewStore(o Options) (*Store, error) {
	if !o.Self.Valid() {
		return nil, fmt.Errorf("open state: %q is not a node ID", o.Self)
	}
	if o.Key != nil && NodeIDFromKey(o.Key.Public().(ed25519.PublicKey)) != o.Self {
		return nil, fmt.Errorf("open state: the key is not that of node %s", o.Self)
	}
	s := &Store{
		self: o.Self, log: o.Log, clock: o.Clock, logger: o.Logger, key: o.Key, deriver: &deriver{},
		tombstoneAge: o.TombstoneAge, spill: o.Spill,
		queue:  make(chan *request, 4*maxBatch),
		closed: make(chan struct{}), done: make(chan struct{}),
		feeds: make(map[*Feed]struct{}),
	}
	cluster := o.Cluster // alone: a pointer into o would keep all that was loaded
	s.cluster.Store(&cluster)
	s.features = o.Features
	if s.features == nil {
		s.features = features()
	}
	if s.log == nil {
		s.log = NoLog{}
	}
	if s.clock == nil {
		s.clock = &Clock{}
	}
	if s.logger == nil {
		s.logger = slog.New(slog.DiscardHandler)
	}
	s.deriver.logger, s.deriver.ban = s.logger, s.ban
	b := s.begin(&Snapshot{
		self: o.Self, boot: o.Boot, tables: newTables(o.Self), heads: newTree(compareEntries), live: map[NodeID]Live{},
		conflicts: map[ID]Conflict{}, deriver: s.deriver,
	})
	for i := range o.Records {
		r := o.Records[i]
		s.understand(&r)
		if err := s.possible(&r); err != nil && r.ID.Kind != KindHorizon {
			s.logger.Warn("saved record left out", "err", err)
			continue
		}
		// Our wall clock may have been set back since this was written.
		s.clock.Observe(r.Version.HLC)
		b.put(&r)
	}
	loaded := len(b.out)
	b.heal()
	b.sweep(b.horizon().Before) // a crash came between the horizon and what it collects
	for _, h := range o.Heads {
		if h.Empty() && b.entry(h.Owner) == nil {
			continue
		}
		e := b.edit(h.Owner)
		e.head.Floor = h.Floor
		// Records beyond the head come from a version that did not sign.
		if e.head.Mark.Compare(h.Mark) <= 0 {
			e.head.Mark, e.head.Hash, e.head.Key, e.head.Sig = h.Mark, h.Hash, h.Key, h.Sig
		}
		// A migration has changed this set, and only its owner can sign it again; see doubt.
		if s.key != nil && h.Owner != o.Self && !h.Signed() {
			e.head.Mark = Mark{}
		}
	}
	if h := b.head(o.Self); s.key != nil && h.Mark != (Mark{}) && (!h.Signed() || h.verify(o.Cluster) != nil) {
		b.own = sumOf(b.next, b.entry(o.Self))
		b.sign()
	}
	s.unsaved = unsaved{slices.Clone(b.out[loaded:]), b.saves, b.drops}
	s.publish(b)
	s.loaded = s.Snapshot().Head(o.Self).Mark
	s.epoch.Store(max(o.Epoch, s.loaded.Epoch))
	s.saved = s.loaded
	go s.run()
	if err := s.loadSpill(); err != nil {
		s.logger.Warn("unsaved changes of the last run not loaded: only the peers have them", "err", err)
	}
	s.audits.Go(s.audit)
	return s, nil
}

// Close stops the committer after the batch that it is at; writes that still
// wait fail with ErrClosed and were not done.
func (s *Store) Close() error {
	s.close.Do(func() { close(s.closed) })
	<-s.done
	s.audits.Wait()
	return nil
}

// Self returns the ID under which own records are written.
func (s *Store) Self() NodeID { return s.self }

func (s *Store) clusterID() string { return *s.cluster.Load() }

// SetCluster is for a node that learns only now which cluster it belongs to. What it has
// signed before is signed again.
func (s *Store) SetCluster(id string) error {
	if s.clusterID() == id {
		return nil
	}
	return s.do(context.Background(), &request{write: func(b *batch) error {
		s.cluster.Store(&id)
		if h := b.head(s.self); s.key != nil && h.Signed() {
			sum := *sumOf(b.next, b.entry(s.self))
			b.own = &sum
		}
		return nil
	}})
}

// Epoch returns the epoch of own writes.
func (s *Store) Epoch() uint64 { return s.epoch.Load() }

// SetEpoch raises the epoch of own writes. After the first own write it
// changes nothing: an epoch belongs to one run of the daemon.
func (s *Store) SetEpoch(e uint64) {
	if !s.wrote.Load() {
		s.RaiseEpoch(e)
	}
}

// RaiseEpoch raises the epoch of own writes also after the first one, for a
// node that learns while it runs that its epoch counts no longer (see
// Forgotten). It never lowers it.
func (s *Store) RaiseEpoch(e uint64) {
	for {
		cur := s.epoch.Load()
		if e <= cur || s.epoch.CompareAndSwap(cur, e) {
			return
		}
	}
}

// SaveError returns why the last batch could not be made durable, or nil. It
// stands until a later batch goes well.
func (s *Store) SaveError() error {
	if e := s.saveErr.Load(); e != nil {
		return *e
	}
	return nil
}

// Snapshot returns the newest state.
func (s *Store) Snapshot() *Snapshot { return s.cur.Load() }

// Write runs fn on the newest state and commits the ops that it returns as
// one transaction: all or none, durable before Write returns. Writes run one
// after another, each seeing those before it. fn must be quick and must not
// call the Store. No ops means no new revision.
func (s *Store) Write(ctx context.Context, fn func(*Snapshot) ([]Op, error)) (uint64, error) {
	r := &request{write: func(b *batch) error { return b.write(ctx, fn) }}
	err := s.do(ctx, r)
	return r.rev, err
}

// Merge applies records of the non-owner classes. With durable it returns
// when they would survive a crash. It returns how many were new.
func (s *Store) Merge(recs []Record, durable bool) (n int, err error) {
	for i := range recs {
		r := &recs[i]
		if r.ID.Class == Owner {
			return 0, fmt.Errorf("merge record %s: owner-scoped records come as deltas", r.ID)
		}
		s.understand(r)
		if err := s.possible(r); err != nil {
			return 0, fmt.Errorf("merge: %w", err)
		}
	}
	err = s.do(context.Background(), &request{durable: durable, merge: func(b *batch) error {
		n = b.merge(b.pruneRings(recs), b.stale(durable))
		return nil
	}})
	return n, err
}

// Flush returns when all that was merged so far would survive a crash.
func (s *Store) Flush() error {
	_, err := s.Merge(nil, true)
	return err
}

// understand decodes a record's value. One that cannot be used is kept and passed
// on, and left out of the views.
func (s *Store) understand(r *Record) {
	if r.val != nil {
		return // shared with another reader
	}
	if err := r.decode(); err != nil {
		s.logger.Warn("record kept but not understood", "err", err)
	}
	if r.val != nil {
		s.interner.record(r)
	}
}

// SetLiveness replaces the liveness table.
func (s *Store) SetLiveness(m map[NodeID]Live) {
	m = maps.Clone(m)
	_ = s.do(context.Background(), &request{merge: func(b *batch) error {
		b.next.live, b.next.liveRev = m, b.next.rev+1
		b.touched = true
		return nil
	}})
}

// Collect removes own and foreign owner-scoped tombstones written before the
// given time and raises the owners' floors.
func (s *Store) Collect(before time.Time) (n int, err error) {
	err = s.step(func(b *batch) error { n = b.collect(before); return nil })
	s.interner.reset()
	return n, err
}

// do hands a request to the committer and returns its error, or why it was not done.
func (s *Store) do(ctx context.Context, r *request) error {
	r.done = make(chan struct{})
	select {
	case <-s.closed:
		return ErrClosed
	default:
	}
	select {
	case s.queue <- r:
	case <-s.closed:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-r.done:
		return r.err
	case <-s.done:
		select {
		case <-r.done:
			return r.err
		default:
			return ErrClosed
		}
	}
}

func (s *Store) run() {
	defer close(s.done)
	s.due = time.NewTimer(saveDelay)
	defer s.due.Stop()
	s.waiting = true
	for {
		var batch []*request
		select {
		case r := <-s.queue:
			batch = append(batch, r)
		case <-s.due.C:
			s.waiting = false
			s.saveDue()
		case <-s.saving.done():
			s.endBackgroundSave()
		case <-s.closed:
			_ = s.save(s.begin(s.cur.Load()))
			return
		}
	drain:
		for len(batch) < maxBatch {
			select {
			case r := <-s.queue:
				batch = append(batch, r)
			default:
				break drain
			}
		}
		s.commit(batch)
	}
}

// commit handles a batch in two steps. Changes by peers are applied to memory
// first, and saved a moment later together with others: the peers hold them too.
// Own writes become visible once they are in the Log, with all that they may
// depend on. While the Log fails, only requests that need it wait for it.
func (s *Store) commit(reqs []*request) {
	b := s.begin(s.cur.Load())
	for _, r := range reqs {
		if r.merge != nil {
			r.err = r.merge(b)
		}
	}
	s.unsaved = s.unsaved.add(b)
	s.publish(b)
	for _, r := range reqs {
		if !r.waits() {
			close(r.done)
		}
	}

	err := s.SaveError()
	if err == nil || slices.ContainsFunc(reqs, func(r *request) bool { return r.waits() && !r.report }) {
		err = s.commitWrites(reqs, anyShared(b.out))
	}
	if err != nil {
		err = fmt.Errorf("save state: %w", err)
		s.commitReports(reqs, err)
	}
	rev := s.cur.Load().rev
	for _, r := range reqs {
		if !r.waits() {
			continue
		}
		if r.err == nil && !r.report {
			r.err = err
		}
		r.rev = rev
		close(r.done)
	}
}

// commitWrites saves the writes of a batch and then publishes them. With urgent it saves even if there are none.
func (s *Store) commitWrites(reqs []*request, urgent bool) error {
	w := s.begin(s.cur.Load())
	for _, r := range reqs {
		if r.write != nil {
			r.err = r.write(w)
		}
	}
	w.pruneRings(w.out)
	w.sign()
	if urgent || slices.ContainsFunc(reqs, (*request).waits) || len(s.unsaved.records) >= saveRecords {
		if err := s.save(w); err != nil {
			return err
		}
	} else if s.unsaved.len() > 0 {
		s.saveIn(saveDelay)
	}
	s.publish(w)
	return nil
}

// waits reports whether a request is done only when the Log has what it led to.
func (r *request) waits() bool { return r.write != nil || r.durable }

// anyShared reports whether some of the records are of the classes that any node
// writes. They say what this node may give out (ranges, leases, VIPs), so that
// a crash must not make it forget them: they are saved at once.
func anyShared(recs []Record) bool {
	return slices.ContainsFunc(recs, func(r Record) bool { return r.ID.Class != Owner })
}
