package state

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// A ring record is superseded when records of higher generations cover all its addresses. It can never count again,
// whatever else arrives, so every replica drops it by itself and no tombstone is needed.

// RingClaims is the ring of one address whose owner may take over space. No network can have its name.
const RingClaims = "(takeovers)"

// Compact drops the obsolete records that an earlier release has stored.
func (s *Store) Compact() error {
	return s.step(func(b *batch) error { b.compact(); return nil })
}

func (b *batch) compact() {
	b.dropExpired()
	ranges := slices.Collect(b.next.tables.kind(KindRing))
	obsolete := b.next.obsolete(ranges)
	for _, r := range ranges {
		if obsolete[r] {
			b.forget(r)
		}
	}
}

// pruneRings drops the stored ring records that recs supersede. It returns recs without those that are obsolete
// themselves, and the caller must store the rest in the same batch.
func (b *batch) pruneRings(recs []Record) []Record {
	var ranges []*Record
	rings := map[string]bool{}
	for i := range recs {
		if r := &recs[i]; r.ID.Kind == KindRing {
			name, _, _ := strings.Cut(r.ID.Key, "/")
			ranges, rings[name] = append(ranges, r), true
		}
	}
	if len(ranges) == 0 {
		return recs
	}
	incoming := len(ranges)
	for name := range rings {
		ranges = slices.AppendSeq(ranges, b.next.ringRecords(name))
	}
	obsolete := b.next.obsolete(ranges)
	for _, r := range ranges[incoming:] {
		if obsolete[r] {
			b.forget(r)
		}
	}
	kept := make([]Record, 0, len(recs))
	for i := range recs {
		if !obsolete[&recs[i]] {
			kept = append(kept, recs[i])
		}
	}
	return kept
}

// obsolete returns the superseded ones of some ring records, and the tombstones behind the horizon.
func (sn *Snapshot) obsolete(ranges []*Record) map[*Record]bool {
	out, horizon := map[*Record]bool{}, sn.Horizon().Before
	type ringKey struct{ name, id string }
	rings := map[ringKey]map[*Record]RingClaim{}
	for _, r := range ranges {
		x, ok := rangeIn(r)
		if r.Deleted && r.Version.HLC <= horizon {
			out[r] = true
		} else if ok {
			k := ringKey{x.Ring, x.RingID}
			if rings[k] == nil {
				rings[k] = map[*Record]RingClaim{}
			}
			rings[k][r] = RingClaim{Prefix: x.Prefix, Owner: x.Owner, Gen: r.Version.Gen}
		}
	}
	for k, claims := range rings {
		parts := ResolveRing(slices.Collect(maps.Values(claims)))
		for r, c := range claims {
			// A node must still learn of an earlier claim against it.
			x, _ := rangeIn(r)
			out[r] = c.Superseded(parts) && (k.name != RingClaims || sn.entry(x.From) == nil)
		}
	}
	return out
}

// Superseded reports whether higher generations cover all of the claim. It must be one of those that parts were
// resolved from.
func (c RingClaim) Superseded(parts []RingPart) bool {
	i, _ := slices.BinarySearchFunc(parts, c.Prefix.Addr(), func(p RingPart, a netip.Addr) int { return p.To.Compare(a) })
	for last := spec.Last(c.Prefix); i < len(parts) && parts[i].From.Compare(last) <= 0; i++ {
		if parts[i].Gen <= c.Gen {
			return false
		}
	}
	return true
}

// rangeIn returns the range of a ring record. A tombstone has it in its key, and supersedes older records too.
func rangeIn(r *Record) (*Range, bool) {
	if !r.Deleted {
		return valueOf[Range](r)
	}
	key := strings.Split(r.ID.Key, "/")
	if len(key) != 5 || r.ID.Class != Ring {
		return nil, false
	}
	prefix, err := netip.ParsePrefix(key[1] + "/" + key[2])
	x := &Range{Ring: key[0], Prefix: prefix, RingID: key[3], Owner: NodeID(key[4])}
	return x, err == nil && x.Validate() == nil
}

func (sn *Snapshot) ringRecords(ring string) iter.Seq[*Record] {
	return sn.tables.scan(ID{Class: Ring, Kind: KindRing, Key: ring + "/"})
}

// RetiredGen returns the highest generation among the tombstones of a ring, or 0. A new range must be above it.
func (sn *Snapshot) RetiredGen(ring string) (gen uint64) {
	for r := range sn.ringRecords(ring) {
		if r.Deleted {
			gen = max(gen, r.Version.Gen)
		}
	}
	return gen
}
