package state

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Mark is a place in an owner's history. The zero Mark is before everything.
type Mark struct {
	Epoch uint64 `cbor:"1,keyasint,omitempty"`
	Seq   uint64 `cbor:"2,keyasint,omitempty"`
}

// Compare is negative when m is before o.
func (m Mark) Compare(o Mark) int {
	return Compare(Owner, Version{Epoch: m.Epoch, Seq: m.Seq}, Version{Epoch: o.Epoch, Seq: o.Seq})
}

func (v Version) mark() Mark { return Mark{v.Epoch, v.Seq} }

// Head is how much of an owner's history a replica holds.
type Head struct {
	Owner NodeID `cbor:"1,keyasint"`
	Mark  Mark   `cbor:"2,keyasint"`
	// Floor is the newest tombstone that was collected: a replica that holds
	// less cannot be brought up to date by a delta, only by replacement.
	Floor Mark `cbor:"3,keyasint,omitempty"`
	// Hash is that of the owner's live records at Mark (see lthash), Sig is
	// the owner's signature of ID, Mark and Hash, Key its public key, of which
	// the ID is the hash.
	Hash []byte `cbor:"4,keyasint,omitempty"`
	Sig  []byte `cbor:"5,keyasint,omitempty"`
	Key  []byte `cbor:"6,keyasint,omitempty"`
}

// Empty reports whether the head names nothing but its owner.
func (h *Head) Empty() bool { return h.Mark == Mark{} && h.Floor == Mark{} && len(h.Key) == 0 }

// Live is the state of one node in the membership.
type Live struct {
	State   Liveness
	Since   time.Time
	Serving bool
	// Flapping: it died and came back again and again. It serves, but
	// services prefer backends elsewhere while there are any.
	Flapping bool
	// Stalled: it is Suspect, because its daemon exists but does not respond. Other nodes take over its roles.
	Stalled bool
	// Unsteady: it stalled again and again, so floating IPs prefer other nodes.
	Unsteady bool
	// LastResort: it is Dead, but serves because its kernel still forwards. Services prefer backends elsewhere.
	LastResort bool
	// Addr is where an authenticated stream of it comes from. Invalid: there is none, or it comes from an address that
	// only this node's record names.
	Addr netip.Addr
}

// Snapshot is the tables at one revision. It is immutable and safe for
// concurrent use. Records that it returns must not be changed.
type Snapshot struct {
	rev       uint64
	asOf      HLC // see AsOf
	self      NodeID
	boot      string // see Options.Boot
	tables    tables
	heads     tree[*entry]
	buckets   [NumBuckets]*bucket // nil: empty
	live      map[NodeID]Live
	liveRev   uint64 // the revision at which live was last replaced
	conflicts map[ID]Conflict
	losses    []Loss

	pathFaults map[NodeID]PathVerdict // see Store.SetPathFaults

	deriver *deriver
	// Of a snapshot inside a Write: what was published before it, and what
	// was changed since.
	base    *Snapshot
	pending []edit

	viewOnce sync.Once
	view     *View
}

// successor returns the beginning of the next snapshot, equal to this one.
func (sn *Snapshot) successor() *Snapshot {
	return &Snapshot{
		rev: sn.rev, asOf: sn.asOf, self: sn.self, boot: sn.boot, live: sn.live, liveRev: sn.liveRev,
		buckets: sn.buckets, conflicts: sn.conflicts, losses: sn.losses, pathFaults: sn.pathFaults,
		tables: sn.tables.clone(), heads: sn.heads.clone(), deriver: sn.deriver,
	}
}

// Rev returns the revision, local to this node and growing with each change.
func (sn *Snapshot) Rev() uint64 { return sn.rev }

// Self returns the node whose tables these are.
func (sn *Snapshot) Self() NodeID { return sn.self }

// Live returns the liveness table. The caller must not change it.
func (sn *Snapshot) Live() map[NodeID]Live { return sn.live }

// Heads returns the head of each owner, sorted by owner.
func (sn *Snapshot) Heads() []Head {
	out := make([]Head, 0, sn.heads.len())
	for e := range sn.heads.all() {
		out = append(out, e.head)
	}
	return out
}

// Head returns the head of one owner; its zero value holds nothing.
func (sn *Snapshot) Head(owner NodeID) Head {
	if e := sn.entry(owner); e != nil {
		return e.head
	}
	return Head{}
}

// EpochOf returns the highest epoch in which an owner is known to have written. Its head may not show
// that: a set that is in doubt has none.
func (sn *Snapshot) EpochOf(owner NodeID) uint64 {
	epoch := sn.Head(owner).Mark.Epoch
	for r := range sn.tables.history(owner, Mark{Epoch: epoch + 1}) {
		epoch = r.Version.Epoch
	}
	return epoch
}

// entry returns the entry of one owner, or nil.
func (sn *Snapshot) entry(owner NodeID) *entry {
	e, _ := sn.heads.get(&entry{head: Head{Owner: owner}})
	return e
}

// Delta returns what owner changed after from: at most limit records (0: no
// limit), oldest first. To says how far it goes. When from is below the
// owner's floor, the whole set is returned as a replacement, whatever the limit.
// Only a delta that goes up to the head carries the owner's signature.
func (sn *Snapshot) Delta(owner NodeID, from Mark, limit int) Delta {
	head := sn.Head(owner)
	d := Delta{Owner: owner, From: from, To: head.Mark, Hash: head.Hash, Key: head.Key, Sig: head.Sig}
	if from.Compare(head.Floor) < 0 {
		d.Replace, d.From, limit = true, Mark{}, 0
		from = Mark{}
	}
	sn.walk(&d, from, limit, func(r *Record) bool {
		// A replacement implies it; see gone for its odd version.
		return !d.Replace || !r.Deleted || r.Version.mark().Compare(head.Floor) > 0
	})
	return d
}

// Part returns at most limit records of owner that were written after from, as
// a part of its history, or with whole as a part of its whole set. Before the
// last part, More is set: the signed end is still to come. Parts of a whole set
// have tombstones too, because records may be deleted while the parts travel.
func (sn *Snapshot) Part(owner NodeID, from Mark, limit int, whole bool) Delta {
	head := sn.Head(owner)
	d := Delta{Owner: owner, From: from, To: head.Mark, Replace: whole, Hash: head.Hash, Key: head.Key, Sig: head.Sig}
	sn.walk(&d, from, limit, func(*Record) bool { return true })
	d.More = d.To != head.Mark
	return d
}

// walk adds the records that were written after from to a delta, and cuts it
// off where there are more than limit.
func (sn *Snapshot) walk(d *Delta, from Mark, limit int, want func(*Record) bool) {
	for r := range sn.tables.history(d.Owner, Mark{from.Epoch, from.Seq + 1}) {
		if !want(r) {
			continue
		}
		if limit > 0 && len(d.Records) == limit {
			d.To = d.Records[limit-1].Version.mark()
			d.Hash, d.Key, d.Sig = nil, nil, nil
			break
		}
		d.Records = append(d.Records, *r)
	}
}

// Bucket returns the records of one bucket, tombstones included.
func (sn *Snapshot) Bucket(i int) []Record {
	var out []Record
	for r := range sn.tables.inBucket(i) {
		if r.ID.counted() {
			out = append(out, *r)
		}
	}
	return out
}

// Get returns a record, which may be a tombstone.
func (sn *Snapshot) Get(id ID) (Record, bool) {
	r := sn.tables.get(id)
	if r == nil {
		return Record{}, false
	}
	return *r, true
}

// Has reports whether a record is there and not deleted. Its value may be
// invalid, so code that removes records uses this and not Lookup.
func (sn *Snapshot) Has(id ID) bool {
	r := sn.tables.get(id)
	return r != nil && !r.Deleted
}

// Conflicts returns what was found contested when records were merged.
func (sn *Snapshot) Conflicts() []Conflict {
	out := slices.Collect(maps.Values(sn.conflicts))
	slices.SortFunc(out, func(a, b Conflict) int { return strings.Compare(a.What, b.What) })
	return out
}

// View returns what the records mean. It is computed at the first call, from
// the last view that was and what changed since; see deriver.
func (sn *Snapshot) View() *View {
	sn.viewOnce.Do(func() { sn.view = sn.deriver.view(sn) })
	return sn.view
}

// allOf is All without copies of the records.
func allOf[T any](sn *Snapshot) iter.Seq2[*Record, *T] {
	return func(yield func(*Record, *T) bool) {
		for r := range sn.tables.kind(kindFor[T]()) {
			if v, ok := valueOf[T](r); ok && !yield(r, v) {
				return
			}
		}
	}
}

// All returns the records of T's kind that are not deleted, of every owner,
// sorted by class, owner and key.
func All[T any](sn *Snapshot) iter.Seq2[Record, *T] {
	return values(sn.tables.kind(kindFor[T]()), valueOf[T])
}

// Of is All for the records of one owner.
func Of[T any](sn *Snapshot, owner NodeID) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for r := range sn.tables.scan(ID{Class: Owner, Kind: kindFor[T](), Owner: owner}) {
			if v, ok := valueOf[T](r); ok && !yield(v) {
				return
			}
		}
	}
}

// Lookup returns the value of a record that is there and not deleted.
func Lookup[T any](sn *Snapshot, id ID) (*T, bool) { return valueOf[T](sn.tables.get(id)) }
