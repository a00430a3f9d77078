package state

import (
	"cmp"
	"iter"
	"maps"
	"strings"
	"sync"
)

// tables holds all records in three orders: ids by kind, class, owner and key,
// so that a kind, or what a node has of it, is one stretch; owned and shared
// are what replication asks for, owner-scoped records by owner and version,
// all others by bucket.
type tables struct {
	ids, owned, shared tree[*Record]

	self  NodeID
	index tree[posting]
	memos map[Kind]*sync.Map // see Memo
}

func newTables(self NodeID) tables {
	return tables{newTree(compareIDs), newTree(compareMarks), newTree(compareBuckets),
		self, newTree(comparePostings), map[Kind]*sync.Map{}}
}

// clone returns tables of their own; the two share all that neither changes.
func (t tables) clone() tables {
	return tables{t.ids.clone(), t.owned.clone(), t.shared.clone(), t.self, t.index.clone(), maps.Clone(t.memos)}
}

// put stores a record and returns the one that it took the place of, or nil.
func (t tables) put(r *Record) *Record {
	r.bucket = bucketOf(r)
	old, _ := t.ids.put(r)
	if old != nil {
		t.order(old).remove(old)
	}
	t.order(r).put(r)
	t.reindex(old, r)
	return old
}

func (t tables) remove(r *Record) {
	if old, ok := t.ids.remove(r); ok {
		t.reindex(old, nil)
	}
	t.order(r).remove(r)
}

// probes are the keys of searches. The B-tree would move each new one to the heap.
var probes = sync.Pool{New: func() any { return new(Record) }}

func (t tables) get(id ID) *Record {
	probe := probes.Get().(*Record)
	defer probes.Put(probe)
	probe.ID = id
	r, _ := t.ids.get(probe)
	return r
}

// order returns the tree by which a record is replicated.
func (t tables) order(r *Record) tree[*Record] {
	if r.ID.Class == Owner {
		return t.owned
	}
	return t.shared
}

// kind returns the records of a kind, sorted by class, owner and key.
func (t tables) kind(k Kind) iter.Seq[*Record] { return t.scan(ID{Kind: k}) }

// scan returns the records that agree with id in kind, and in class and owner
// where it has them, and whose keys begin with its key.
func (t tables) scan(id ID) iter.Seq[*Record] {
	return ascend(t.ids, &Record{ID: id}, func(r *Record) bool {
		return r.ID.Kind == id.Kind && (id.Class == 0 || r.ID.Class == id.Class) &&
			(id.Owner == "" || r.ID.Owner == id.Owner) && strings.HasPrefix(r.ID.Key, id.Key)
	})
}

// history returns the records of an owner from a mark on, oldest first.
func (t tables) history(owner NodeID, from Mark) iter.Seq[*Record] {
	probe := &Record{ID: ID{Class: Owner, Owner: owner}, Version: Version{Epoch: from.Epoch, Seq: from.Seq}}
	return ascend(t.owned, probe, func(r *Record) bool { return r.ID.Owner == owner })
}

// at returns the record of an owner that has a version, or nil.
func (t tables) at(owner NodeID, m Mark) *Record {
	for r := range t.history(owner, m) {
		if r.Version.mark() == m {
			return r
		}
		break
	}
	return nil
}

// inBucket returns the records of one bucket.
func (t tables) inBucket(i int) iter.Seq[*Record] {
	return ascend(t.shared, &Record{bucket: uint8(i)}, func(r *Record) bool { return int(r.bucket) == i })
}

func compareIDs(a, b *Record) int {
	x, y := &a.ID, &b.ID
	if d := strings.Compare(string(x.Kind), string(y.Kind)); d != 0 {
		return d
	}
	if d := cmp.Compare(x.Class, y.Class); d != 0 {
		return d
	}
	if d := strings.Compare(string(x.Owner), string(y.Owner)); d != 0 {
		return d
	}
	return strings.Compare(x.Key, y.Key)
}

func compareMarks(a, b *Record) int {
	if d := strings.Compare(string(a.ID.Owner), string(b.ID.Owner)); d != 0 {
		return d
	}
	if d := Compare(Owner, a.Version, b.Version); d != 0 {
		return d
	}
	return compareIDs(a, b)
}

func compareBuckets(a, b *Record) int {
	if d := cmp.Compare(a.bucket, b.bucket); d != 0 {
		return d
	}
	return compareIDs(a, b)
}

// Bytes returns the ID as one key: kind, NUL, class, owner, NUL, key. It is
// prefix-free for each part, so that a kind is a prefix.
func (id ID) Bytes() []byte {
	b := make([]byte, 0, len(id.Kind)+len(id.Owner)+len(id.Key)+3)
	b = append(b, id.Kind...)
	b = append(b, 0, byte(id.Class))
	b = append(b, id.Owner...)
	b = append(b, 0)
	return append(b, id.Key...)
}
