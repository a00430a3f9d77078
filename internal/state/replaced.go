package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
)

// A node that replaces or removes a service or a name cannot delete the parts that it has not received. So it writes
// a notice. Each replica that has both the notice and an earlier part creates the tombstone that the writer would
// have written. These tombstones are equal on all replicas, and replicate like others.

// kindReplaced: class Cluster, key Object, value replaced. The record is always a tombstone, because it is needed
// exactly as long as one: until all members have all earlier records.
const kindReplaced Kind = "replaced"

// replaced is the value of a notice: the HLC of the write, then for each part that the writer knew, a hash of its key
// and the HLC below which the part's own record decides. Each has 8 bytes. Records arrive in any order, so without the
// list a backend that stays would be gone until its new version arrives. It is not CBOR, whose arrays are limited.
type replaced []byte

func newReplaced(at HLC, object []*Record) replaced {
	out := binary.BigEndian.AppendUint64(nil, uint64(at))
	for _, r := range object {
		if !r.ID.isPart() {
			continue
		}
		known := r.Version.HLC
		if known == at {
			known = math.MaxUint64
		}
		out = binary.BigEndian.AppendUint64(append(out, partHash(r.ID)...), uint64(known))
	}
	return out
}

func partHash(id ID) []byte {
	sum := sha256.Sum256([]byte(id.Key))
	return sum[:8]
}

func (n replaced) valid() bool { return len(n)%16 == 8 }

// at differs from the version of the notice after a forgotten node has written its records again.
func (n replaced) at() HLC { return HLC(binary.BigEndian.Uint64(n)) }

// knew reports whether the writer had a later version of a part.
func (n replaced) knew(part *Record) bool {
	hash := partHash(part.ID)
	for entry := range slices.Chunk(n[8:], 16) {
		if bytes.HasPrefix(entry, hash) {
			return part.Version.HLC < HLC(binary.BigEndian.Uint64(entry[8:]))
		}
	}
	return false
}

// supersede deletes the parts that a notice replaces, after one of the two was merged.
func (b *batch) supersede(merged *Record) {
	if merged.ID.Kind != kindReplaced && !merged.ID.isPart() {
		return
	}
	o, parts := merged.ID.Object(), []*Record{merged}
	notice := b.get(o.id(kindReplaced))
	if notice == nil || !replaced(notice.Value).valid() {
		return
	}
	if merged == notice {
		parts = b.next.tables.object(o)
	}
	n := replaced(notice.Value)
	version := Version{HLC: min(n.at(), notice.Version.HLC), Node: notice.Version.Node}
	for _, r := range parts {
		if r.ID.isPart() && !r.Deleted && Compare(Cluster, r.Version, version) < 0 && !n.knew(r) {
			tombstone := &Record{ID: r.ID, Version: version, Time: notice.Time, Deleted: true, Base: noBase}
			b.compete(r, tombstone)
			b.put(tombstone)
		}
	}
}
