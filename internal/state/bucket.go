package state

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/fnv"
	"sync"
)

// NumBuckets is how many hash buckets the records of the non-owner classes
// are spread over for comparison between replicas.
const NumBuckets = 256

// BucketOf returns the bucket of a record, equal on every node.
func BucketOf(id ID) int {
	h := fnv.New32a()
	h.Write(id.Bytes())
	return int(h.Sum32() % NumBuckets)
}

// bucketOf is BucketOf for a record; one that replication orders by its owner
// needs none.
func bucketOf(r *Record) uint8 {
	if r.ID.Class == Owner {
		return 0
	}
	return uint8(BucketOf(r.ID))
}

// Sum is the hash of a bucket: half of the SHA-256 of all that replicas must agree
// on. A member cannot find two sets of records with one sum, by which replicas would
// stay different and not notice.
type Sum [16]byte

// bucket is the sum of a bucket's records, computed when it is first asked for.
// Snapshots with the same records in a bucket share it.
type bucket struct {
	once sync.Once
	sum  Sum
}

// Buckets returns the hash of each bucket of the non-owner classes. Two
// replicas hold the same records there when their buckets are equal.
func (sn *Snapshot) Buckets() (out [NumBuckets]Sum) {
	for i, b := range sn.buckets {
		if b != nil {
			b.once.Do(func() { b.sum = sn.tables.sum(i) })
			out[i] = b.sum
		}
	}
	return out
}

func (t tables) sum(i int) (out Sum) {
	h, n := sha256.New(), 0
	var b []byte
	part := func(s []byte) { b = append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...) }
	for r := range t.inBucket(i) {
		if !r.ID.counted() {
			continue
		}
		b = b[:0]
		part(r.ID.Bytes())
		b = binary.BigEndian.AppendUint64(b, r.Version.Gen)
		b = binary.BigEndian.AppendUint64(b, uint64(r.Version.HLC))
		part([]byte(r.Version.Node))
		if r.Deleted {
			b = append(b, 1)
		} else {
			b = append(b, 0)
		}
		part(r.Value)
		h.Write(b)
		n++
	}
	if n > 0 { // an emptied bucket is as one that never had a record
		copy(out[:], h.Sum(b[:0]))
	}
	return out
}
