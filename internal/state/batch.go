package state

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"nodenet/internal/state/lthash"
)

// batch is a transaction being built: the next snapshot, which only the committer
// sees until it is published.
type batch struct {
	s         *Store
	cur       *Snapshot // what it builds on; nil: nothing yet
	next      *Snapshot
	edits     []edit            // as out, with what was there before
	out       []Record          // applied, in order
	heads     map[NodeID]*entry // of next, that no snapshot shares yet
	saves     []Head            // for the Log to keep
	drops     []ID              // collected tombstones, for the Log to forget
	own       *lthash.Sum       // of our own set, when it changed and is to be signed
	begun     bool              // our whole history was written again
	contested bool              // next.conflicts is our own copy
	touched   bool              // something changed that is no record
	saveErr   error             // why it is published before it is saved; see Report
}

func (s *Store) begin(cur *Snapshot) *batch {
	return &batch{s: s, cur: cur, next: cur.successor()}
}

// publish makes the batch the current snapshot and tells the feeds.
func (s *Store) publish(b *batch) {
	if len(b.out) == 0 && !b.touched && s.cur.Load() != nil {
		return
	}
	b.next.rev++
	s.deriver.note(b.next.rev, b.edits)
	b.next.asOf = s.clock.Next()
	s.cur.Store(b.next)
	if b.begun {
		s.loaded = b.head(s.self).Mark
	}
	s.notify(b.out)
}

// snapshot is the state with what the batch did so far.
func (b *batch) snapshot() *Snapshot {
	b.heads = nil // shared from now on
	sn := b.next.successor()
	sn.base, sn.pending = b.cur, b.edits[:len(b.edits):len(b.edits)]
	return sn
}

func (b *batch) get(id ID) *Record {
	return b.next.tables.get(id)
}

// put stores a record unconditionally and keeps marks and buckets true. The
// owner's sum is no longer known, and its signature, if the mark was raised,
// no longer that of its head.
func (b *batch) put(r *Record) {
	if r.ID.Class == Owner {
		e := b.edit(r.ID.Owner)
		e.sum.Store(nil)
		if m := r.Version.mark(); e.head.Mark.Compare(m) < 0 {
			e.head.Mark, e.head.Hash, e.head.Sig = m, nil, nil
		}
	}
	old := b.next.tables.put(r)
	if r.ID.counted() {
		b.next.buckets[r.bucket] = new(bucket)
	}
	b.edits = append(b.edits, edit{old, r})
	b.out = append(b.out, *r)
}

func (b *batch) remove(r *Record) {
	b.next.tables.remove(r)
	if r.ID.counted() {
		b.next.buckets[r.bucket] = new(bucket)
	}
	b.touched = true
}

// write runs one Write's function and applies its ops, or none of them.
func (b *batch) write(ctx context.Context, fn func(*Snapshot) ([]Op, error)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ops, err := b.ops(fn)
	if err != nil {
		return err
	}
	now := b.s.clock.wall().Time().Unix()
	recs := make([]*Record, 0, len(ops))
	var intents []*Record
	for _, op := range ops {
		if op.Class == Ring && b.saveErr != nil {
			return b.saveErr
		}
		rec, err := b.record(op, now)
		if err != nil {
			return err
		}
		all, err := b.supported(op, rec, now)
		if err != nil {
			return err
		}
		if op.Overrules {
			rec.Base = noBase
		} else if op.Intent && op.Class == Cluster {
			intents = append(intents, all...)
			continue
		}
		recs = append(recs, slices.DeleteFunc(all, func(r *Record) bool { return b.unchanged(op, r) })...)
	}
	b.out = slices.Grow(b.out, len(recs))
	// Versions are given only now that nothing can fail.
	for _, rec := range recs {
		if rec.ID.Class == Owner {
			if !b.s.wrote.Swap(true) {
				b.s.began = max(b.s.epoch.Load(), b.head(b.s.self).Mark.Epoch)
			}
			m := b.head(b.s.self).Mark
			if b.saveErr != nil && m.Compare(b.s.refused) < 0 {
				m = b.s.refused // the disk may have another set under these marks
			}
			if e := b.s.epoch.Load(); e > m.Epoch {
				m = Mark{Epoch: e}
			}
			rec.Version = Version{Epoch: m.Epoch, Seq: m.Seq + 1}
			b.tally(rec)
		} else {
			rec.Version.HLC, rec.Version.Node = b.after(b.s.clock.Next(), rec.ID), b.s.self
			old := b.get(rec.ID)
			if rec.ID.Class == Cluster {
				rec.Base = cmp.Or(rec.Base, baseOf(old))
				b.settled(rec)
			}
			if rec.ID.Class != Cluster && rec.Version.Gen == 0 {
				rec.Version.Gen = 1
				if old != nil {
					rec.Version.Gen = min(old.Version.Gen+1, maxCount) // from there on, the clock decides
				}
			}
		}
		b.put(rec)
	}
	b.putIntents(intents)
	return nil
}

// ops runs the function of a Write. One that panics fails alone: the committer
// goes on.
func (b *batch) ops(fn func(*Snapshot) ([]Op, error)) (ops []Op, err error) {
	defer func() {
		if p := recover(); p != nil {
			b.s.logger.Error("write given up", "panic", p, "stack", string(debug.Stack()))
			ops, err = nil, fmt.Errorf("write: panic: %v: please report this with the daemon's log", p)
		}
	}()
	return fn(b.snapshot())
}

func (b *batch) record(op Op, now int64) (*Record, error) {
	rec := &Record{ID: ID{Class: op.Class, Kind: op.Kind, Key: op.Key}, Time: now, Deleted: op.Delete}
	if op.Class == Owner {
		rec.ID.Owner = b.s.self
	}
	if err := rec.ID.Validate(); err != nil {
		return nil, fmt.Errorf("write: %w", err)
	}
	if op.Delete {
		rec.Version.Gen = op.Gen
		return rec, nil
	}
	if k := kindOf(op.Value); k != op.Kind {
		return nil, fmt.Errorf("write %s: value is of kind %q", rec.ID, k)
	}
	v, err := Encode(op.Value)
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", rec.ID, err)
	}
	rec.Value, rec.Version.Gen = v, op.Gen
	if err := rec.decode(); err != nil {
		return nil, fmt.Errorf("write: %w", err)
	}
	b.s.interner.record(rec)
	return rec, nil
}

// unchanged reports whether a record of an op says what the tables have already.
func (b *batch) unchanged(op Op, rec *Record) bool {
	old := b.get(rec.ID)
	if old == nil || old.Deleted {
		return rec.Deleted
	}
	return !rec.Deleted && op.Gen == 0 && string(old.Value) == string(rec.Value)
}

// merge applies records of the other classes by their order. What is not held
// and not newer than limit is left out; see stale.
func (b *batch) merge(recs []Record, limit HLC) int {
	n := 0
	for i := range recs {
		r := recs[i]
		if !r.ID.counted() {
			continue
		}
		if !b.s.clock.Observe(r.Version.HLC) {
			b.s.logger.Warn("record from the future: its writer's clock is wrong",
				"record", r.ID.String(), "node", string(r.Version.Node), "time", r.Version.HLC.Time())
		}
		old := b.get(r.ID)
		if old != nil {
			b.contest(old, &r)
			b.compete(old, &r)
			// One version with two values is the work of a hostile or broken writer. All
			// replicas take the same one.
			if c := Compare(r.ID.Class, old.Version, r.Version); c > 0 || c == 0 && !above(&r, old) {
				continue
			}
		} else if r.ID.Class != Ring && r.Version.HLC <= limit {
			continue
		}
		b.put(&r)
		b.supersede(&r)
		n++
	}
	return n
}

// above orders two contents of one version.
func above(r, old *Record) bool {
	if r.Deleted != old.Deleted {
		return r.Deleted
	}
	return bytes.Compare(r.Value, old.Value) > 0
}

// contest notes two versions of one ring record that name different owners in
// one generation. The keys of ipam's ranges hold their owner, so that there two
// claims are two records, which ipam finds; this catches a writer that does not
// keep to that.
// By the rules of the ring that takes a node that acted without owning.
func (b *batch) contest(old, r *Record) {
	if r.ID.Class != Ring || old.Version.Gen != r.Version.Gen || old.Version == r.Version {
		return
	}
	a, ok1 := old.val.(*Range)
	z, ok2 := r.val.(*Range)
	if !ok1 || !ok2 || a.Owner == z.Owner && a.RingID == z.RingID {
		return
	}
	win, lose := a, z
	if Compare(Ring, old.Version, r.Version) < 0 {
		win, lose = z, a
	}
	b.conflict(r.ID, Conflict{
		What:   fmt.Sprintf("range %s", r.ID.Key),
		Winner: string(win.Owner), Loser: string(lose.Owner),
		Detail: fmt.Sprintf("generation %d was written twice (rings %s and %s)", r.Version.Gen,
			win.RingID, lose.RingID),
	})
}

// conflict notes a contradiction that a record is about.
func (b *batch) conflict(id ID, c Conflict) {
	if !b.contested {
		b.next.conflicts, b.contested = maps.Clone(b.next.conflicts), true
	}
	b.next.conflicts[id] = c
	b.touched = true
}

// collect drops owner-scoped tombstones from before t.
func (b *batch) collect(t time.Time) int {
	var gone []*Record
	for r := range b.next.tables.owned.all() {
		if r.Deleted && r.Time < t.Unix() {
			gone = append(gone, r)
		}
	}
	owners := map[NodeID]*entry{}
	for _, r := range gone {
		e := b.edit(r.ID.Owner)
		owners[r.ID.Owner] = e
		if e.head.Floor.Compare(r.Version.mark()) < 0 {
			e.head.Floor = r.Version.mark()
		}
		b.forget(r)
	}
	for _, e := range owners {
		if e.head.Mark != (Mark{}) { // one in doubt is left as it was saved, so that it is found out again
			b.saves = append(b.saves, e.head)
		}
	}
	return len(gone)
}
