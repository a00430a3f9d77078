package ipam

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Every donation splits a ring. Three steps undo that, each written by the owner like any other change:
//
//   - Coalesce joins adjacent ranges of one owner. The store then drops the records that this supersedes.
//   - Surrender gives small free ranges, and all of an unused ring, to the founder, where they can be joined.
//   - Retire deletes an unused ring that the founder has joined completely.
//
// They need state.Snapshot.Compacts, and a node that has synced.

const (
	// fewRanges is how many ranges of a ring a node may have before it surrenders the small ones.
	fewRanges = 4
	// smallBits is how much longer the prefix of a small range is than that of the owner's largest free one.
	smallBits = 2
	// maxSurrender bounds the records of one response.
	maxSurrender = 2000
)

// Coalesce returns the ops that replace several records of self by one.
func Coalesce(sn *state.Snapshot, self state.NodeID, ringID string, now time.Time) (ops []state.Op) {
	for _, name := range spaces(sn, ringID) {
		ring := Resolve(sn, name, ringID)
		for _, p := range ring.settled(self, now) {
			if len(ring.inside(p)) > 1 {
				ops = append(ops, rangeOp(state.Range{Ring: name, RingID: ringID, Prefix: p, Owner: self}, ring.gen(p)+1))
			}
		}
	}
	return ops
}

// settled returns a node's ranges that are not in quarantine, and none of a contested ring.
func (r *Ring) settled(node state.NodeID, now time.Time) []netip.Prefix {
	if r.disturbed && len(r.Contested()) > 0 {
		return nil
	}
	return prefixes(r.usable(node, now))
}

// inside returns the records that lie within a prefix.
func (r *Ring) inside(p netip.Prefix) []claim {
	from, _ := slices.BinarySearchFunc(r.ranges, p, func(c claim, p netip.Prefix) int {
		return cmp.Or(c.Prefix.Addr().Compare(p.Addr()), c.Prefix.Bits()-p.Bits())
	})
	to := from
	for to < len(r.ranges) && word.Inside(r.ranges[to].Prefix, p) {
		to++
	}
	return r.ranges[from:to]
}

// usedRings has the rings that a network or the services use. The value is false for a LAN, whose DHCP servers keep
// their free addresses for a failover.
func usedRings(sn *state.Snapshot) map[string]bool {
	used, gone := map[string]bool{state.RingServices: true, state.RingNodePorts: true}, sn.Gone()
	for rec, n := range state.Claims[spec.Network](sn) {
		if !gone.Record(&rec) && !sn.HasLeft(rec.ID.Owner) {
			used[rec.ID.Key] = !n.OnLAN()
		}
	}
	for rec, n := range state.Claims[state.ClusterNetwork](sn) {
		used[rec.ID.Key] = !(*spec.Network)(n).OnLAN()
	}
	return used
}

// Surrender returns, for each node, the ops by which it gives ranges to the founder.
func Surrender(sn *state.Snapshot, ringID string, now time.Time) map[state.NodeID][]state.Op {
	out, founder, rings := map[state.NodeID][]state.Op{}, Founder(sn, ringID), usedRings(sn)
	for _, name := range spaces(sn, ringID) {
		ring := Resolve(sn, name, ringID)
		movable, used := rings[name]
		taken := sync.OnceValue(func() []netipx.IPRange { return normal(busy(sn, ring, founder)) })
		for owner, parts := range ring.byOwner {
			if owner == founder || used && (!movable || len(parts) <= fewRanges) {
				continue
			}
			own, largest := ring.settled(owner, now), 128
			free := subtract(ring.owned(owner), taken())
			for _, p := range prefixes(free) {
				largest = min(largest, p.Bits())
			}
			for _, p := range own {
				small := p.Bits() >= largest+smallBits && len(ring.inside(p)) > 0
				if (small || !used) && covers(free, rangeOf(p)) && len(out[owner]) < maxSurrender {
					r := state.Range{Ring: name, RingID: ringID, Prefix: p, Owner: founder, Donor: owner}
					out[owner] = append(out[owner], rangeOp(r, ring.gen(p)+1))
				}
			}
		}
	}
	return out
}

// Retire returns the ops by which the founder deletes the rings of removed networks. Each tombstone supersedes all
// earlier records of its range at once. The seat rises above them, and with it every later ring of the same name.
func Retire(sn *state.Snapshot, self state.NodeID, ringID string, now time.Time) (ops []state.Op) {
	if !holdsSeat(sn, ringSeat, self, ringID) {
		return nil
	}
	rings, gen := usedRings(sn), seatOf(sn, ringSeat, ringID).Gen
	for _, name := range spaces(sn, ringID) {
		if _, used := rings[name]; used {
			continue
		}
		ring := Resolve(sn, name, ringID)
		joined := slices.EqualFunc(ring.ranges, ring.settled(self, now), func(c claim, p netip.Prefix) bool {
			return c.Prefix == p
		})
		if !joined || len(intersect(ring.owned(self), normal(busy(sn, ring, self)))) > 0 {
			continue
		}
		for _, c := range ring.ranges {
			key := RangeKey(state.Range{Ring: name, RingID: ringID, Prefix: c.Prefix, Owner: self})
			ops, gen = append(ops, state.Del(state.Ring, state.KindRing, key)), max(gen, c.Gen+1)
		}
	}
	if len(ops) == 0 {
		return nil
	}
	return append(ops, rangeOp(state.Range{Ring: ringSeat, RingID: ringID, Prefix: seatPrefix, Owner: self}, gen+1))
}

// TakingOver reports whether some node has yet to confirm a takeover. A change of the rings would delay that.
func TakingOver(sn *state.Snapshot, ringID string) bool {
	for k, ring := range ringsOf(sn) {
		if k.id == ringID && ring().until == state.Unconfirmed {
			return true
		}
	}
	return false
}
