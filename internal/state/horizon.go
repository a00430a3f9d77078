package state

import (
	"context"
	"time"
)

// The tombstones of Cluster and Lease records are collected behind a horizon:
// a clock reading up to which every node that counts is known to hold all that
// was ever written. The proof has three parts.
//
//   - A node's extent (Synced) is a reading up to which it holds what every
//     other node wrote. Package gossip keeps it, from complete exchanges only.
//   - The horizon is not above any node's extent (NextHorizon). So an older
//     deletion has reached all of them, and no node can bring the record back.
//   - Other replicas (a forgotten node, a restored disk, a new node) first take
//     over all older records from a peer. They drop older records that the peer
//     lacks, which were deleted while they were away. A forgotten node writes its
//     newer records again: in their old version they would reach nodes whose
//     extent says that they hold everything of that age.
//
// The horizon is kept as a record of this replica's own: it does not travel
// with the others, and no bucket counts it.

// KindHorizon is the kind of the record that holds a replica's horizon. It
// exists once, under the key "local", and is never sent.
const KindHorizon Kind = "horizon"

// KindSynced: Owner; "self"; Synced.
const KindSynced Kind = "synced"

// Horizon is what one replica knows of how far tombstones are collected. The
// zero value collects nothing.
type Horizon struct {
	// Before is the horizon: no tombstone up to it is kept or taken.
	Before HLC `cbor:"1,keyasint,omitempty"`
	// Extent is how far the records on this disk are known to be complete. It
	// is never taken from a peer: a restored disk has that of its day.
	Extent HLC `cbor:"2,keyasint,omitempty"`
	// Forgotten is the epoch up to which this node was forgotten when it last
	// caught up with those who did; see Forgotten.
	Forgotten uint64 `cbor:"3,keyasint,omitempty"`
}

// Synced is a reading up to which its owner holds everything that any node of
// the cluster wrote.
type Synced struct {
	Through HLC `cbor:"1,keyasint"` // 0: not known yet
	// Back is when the owner last returned to nodes that had given it up.
	Back HLC `cbor:"2,keyasint,omitempty"`
}

// Validate implements value.
func (h *Horizon) Validate() error { return nil }

// Validate implements value.
func (s *Synced) Validate() error { return nil }

var horizonID = ID{Class: Cluster, Kind: KindHorizon, Key: "local"}

// counted reports that a record is compared between replicas.
func (id ID) counted() bool { return id.Class != Owner && id.Kind != KindHorizon }

// Horizon returns this replica's horizon.
func (sn *Snapshot) Horizon() Horizon {
	if h, ok := Lookup[Horizon](sn, horizonID); ok {
		return *h
	}
	return Horizon{}
}

// AsOf returns a clock reading with the property that everything that this
// node wrote up to it is in the snapshot.
func (sn *Snapshot) AsOf() HLC { return sn.asOf }

// HLCAt returns the first reading at a time.
func HLCAt(t time.Time) HLC { return HLC(uint64(max(t.UnixMilli(), 0)) << 16) }

// absence is how long after a node left or was forgotten its last words may
// still be on their way to the first of the others.
const absence = 10 * time.Minute

// Members returns the nodes whose extent counts: those that have neither left
// nor been forgotten. The others count up to the returned reading: an extent
// below it must reach to what they wrote as well.
func (sn *Snapshot) Members() (members []NodeID, absent map[NodeID]HLC) {
	absent = map[NodeID]HLC{}
	gone := sn.Gone()
	for r, n := range Claims[Node](sn) {
		switch id := r.ID.Owner; {
		case id == sn.self:
			members = append(members, id)
		case gone.Node(id):
		case n.Left:
			absent[id] = HLCAt(time.Unix(r.Time, 0).Add(absence))
		default:
			members = append(members, id)
		}
	}
	for r, f := range allOf[Forgotten](sn) {
		if id := NodeID(r.ID.Key); gone.Node(id) {
			absent[id] = HLCAt(f.At.Go().Add(absence))
		}
	}
	return members, absent
}

// NextHorizon returns how far the horizon may be raised: what is younger than
// age stays, and so does what some node is not known to hold.
func (sn *Snapshot) NextHorizon(now time.Time, age time.Duration) HLC {
	h := HLCAt(now.Add(-age))
	members, _ := sn.Members()
	for _, id := range members {
		s, ok := Lookup[Synced](sn, syncedID(id))
		if !ok {
			return 0
		}
		h = min(h, s.Through)
	}
	return h
}

// Tick makes the newest snapshot's AsOf current, and gives up a horizon that
// turns out to be in the future now that the clock was set back.
func (s *Store) Tick() error {
	return s.step(func(b *batch) error { b.touched = true; b.heal(); return nil })
}

// Extend records that this replica holds everything up to a reading. It is on
// disk with the records.
func (s *Store) Extend(through HLC) error {
	return s.step(func(b *batch) error {
		h := b.horizon()
		if through > h.Extent {
			h.Extent = through
			b.setHorizon(h)
		}
		return nil
	})
}

// RaiseHorizon collects the tombstones up to a reading and refuses them from
// now on. The caller makes sure that this replica holds all older records. It
// returns how many were collected. A lower horizon than the present one
// collects what is left behind that. The error wraps ErrHorizon when it is later
// than it can be.
func (s *Store) RaiseHorizon(to HLC) (int, error) {
	n := 0
	err := s.step(func(b *batch) error {
		if err := s.provenHorizon(b.snapshot(), to); err != nil {
			return err
		}
		h := b.horizon()
		if to > h.Before {
			h.Before, h.Extent = to, max(h.Extent, to)
			b.setHorizon(h)
			s.clock.Observe(to)
		}
		n = b.sweep(h.Before)
		b.compact()
		return nil
	})
	return n, err
}

// CatchUp makes the store refuse records that are older than a peer's horizon
// and not held: they may be what was deleted while this replica was away. What
// does count comes by ReplaceBucket. The error wraps ErrHorizon when the horizon
// is later than it can be.
func (s *Store) CatchUp(to HLC) error {
	if err := s.provenHorizon(s.Snapshot(), to); err != nil {
		return err
	}
	return s.step(func(*batch) error { s.catching = max(s.catching, to); return nil })
}

// ReplaceBucket takes over a peer's whole bucket, while catching up with its
// horizon. It merges the records and drops those up to the horizon that the peer
// lacks. With rewrite it writes those again that are newer here than at the peer.
// It returns how many records were new or dropped.
func (s *Store) ReplaceBucket(bucket int, horizon HLC, recs []Record, rewrite bool) (int, error) {
	theirs := make(map[ID]Version, len(recs))
	for i := range recs {
		r := &recs[i]
		s.understand(r)
		if err := s.possible(r); err != nil {
			return 0, err
		}
		theirs[r.ID] = r.Version
	}
	n := 0
	err := s.step(func(b *batch) error {
		n = b.merge(b.pruneRings(recs), 0)
		var gone, newer []*Record
		for r := range b.next.tables.inBucket(bucket) {
			v, held := theirs[r.ID]
			switch {
			case !r.ID.counted():
			case !held && r.Version.HLC <= horizon:
				gone = append(gone, r)
			case rewrite && r.ID.Class != Ring && (!held || Compare(r.ID.Class, v, r.Version) < 0):
				newer = append(newer, r)
			}
		}
		for _, r := range newer {
			x := *r
			x.Version.HLC, x.Version.Node, x.Time = max(s.clock.Next(), r.Version.HLC+1), s.self,
				s.clock.wall().Time().Unix()
			b.put(&x)
		}
		for _, r := range gone {
			// As a tombstone first, for the feeds and the views.
			t := &Record{ID: r.ID, Version: r.Version, Time: r.Time, Deleted: true}
			t.Version.Node = ""
			b.put(t)
			b.forget(t)
		}
		n += len(gone)
		return nil
	})
	return n, err
}

// Returned records that this node caught up after it was forgotten.
func (s *Store) Returned(epoch uint64) error {
	return s.step(func(b *batch) error {
		if h := b.horizon(); epoch > h.Forgotten {
			h.Forgotten = epoch
			b.setHorizon(h)
		}
		return nil
	})
}

// step runs fn as a part of a commit.
func (s *Store) step(fn func(*batch) error) error {
	return s.do(context.Background(), &request{merge: fn, durable: true})
}

func (b *batch) horizon() Horizon { return b.next.Horizon() }

func (b *batch) setHorizon(h Horizon) {
	v, err := Encode(h)
	if err != nil {
		return // two numbers are always encodable
	}
	b.put(&Record{ID: horizonID, Version: Version{HLC: max(h.Before, h.Extent)}, Value: v, val: &h})
}

// stale is the reading up to which unknown records are refused: this replica
// holds all live records of that age or, while it catches up, gets them from one
// peer alone. Records that it asked for are accepted.
func (b *batch) stale(asked bool) HLC {
	if asked {
		return b.horizon().Before
	}
	return max(b.horizon().Before, b.s.catching)
}

// sweep removes the tombstones up to the horizon.
func (b *batch) sweep(h HLC) int {
	if h == 0 {
		return 0
	}
	var gone []*Record
	for r := range b.next.tables.shared.all() {
		if r.Deleted && r.ID.Class != Ring && r.Version.HLC <= h {
			gone = append(gone, r)
		}
	}
	for _, r := range gone {
		b.forget(r)
	}
	return len(gone)
}

// forget removes a record from memory and, after the commit, from the Log.
func (b *batch) forget(r *Record) {
	b.remove(r)
	b.drops = append(b.drops, r.ID)
}
