package ipam

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
)

// A takeover is the only change of a ring that the owner does not write. These
// steps keep two takeovers apart, and a takeover and an owner that comes back,
// whichever node crashes or is cut off between them:
//
//  1. Claim begins a new round: a generation above all that is known. It names
//     the node that is to be forgotten.
//  2. A majority agrees. It must know the same as the claimant, the claim
//     included (RingSum), and on disk.
//  3. Forget takes the space over in the generation of the claim. Nobody can
//     use it yet.
//  4. A majority agrees again, and so holds the takeover.
//  5. Confirm makes the space usable, unless there is a later claim by then. In
//     that case, and after a crash, everything begins again with a new claim.
//
// Two majorities have a node in common. Because of step 2 a later takeover
// therefore has a higher round than an earlier one, even if the earlier one never
// became known. Because of step 4 space that is in use is known to be taken.
//
// The named node may run again before the takeover has reached any other node. When
// it learns of the claim it writes its ranges again, in a higher generation
// (GiveWay), and the takeover is void. Should a majority hold the takeover and
// not know of that, Confirm still wins: it writes a generation above both.

// round is how far apart the generations of two rounds are. Within a round each
// change of hands adds one. Confirm begins at the middle.
const (
	round  = 1_000_000
	middle = round / 2
)

const ringClaims = state.RingClaims

// ErrClaim: self holds no claim, or another node has claimed after it. Claim
// again and ask the majority again.
var ErrClaim = errors.New("another node is taking over address space")

// Claim returns the op that gives self the right to take over the space of a
// node, or nothing while it has that right. Without a node it is the right to
// confirm an earlier takeover.
func Claim(sn *state.Snapshot, self state.NodeID, ringID string, node state.NodeID) []state.Op {
	k := roundsOf(sn, self, ringID)
	if k.valid() && k.node == node {
		return nil
	}
	r := state.Range{Ring: ringClaims, RingID: ringID, Prefix: seatPrefix, Owner: self, From: node}
	op := rangeOp(r, (max(k.mine, k.others, k.ranges)/round+1)*round)
	op.Key += "/" + string(node) // a claim against one node must not hide that against another
	return []state.Op{op}
}

// Claimed reports whether a takeover of a node's space has begun, and was neither confirmed nor voided.
func Claimed(sn *state.Snapshot, ringID string, node state.NodeID) bool {
	k := roundsOf(sn, node, ringID)
	return k.against > 0 && k.against >= k.ranges
}

// rounds are the highest generations that are known.
type rounds struct {
	mine    uint64       // of self's claims
	node    state.NodeID // which that one names
	others  uint64       // of other nodes' claims
	ranges  uint64       // of what is owned
	against uint64       // of others' claims that name self
}

func roundsOf(sn *state.Snapshot, self state.NodeID, ringID string) rounds {
	var k rounds
	for rec, r := range state.All[state.Range](sn) {
		gen := rec.Version.Gen
		switch {
		case r.RingID != ringID:
		case r.Ring != ringClaims:
			k.ranges = max(k.ranges, gen)
		case r.Owner != self:
			k.others = max(k.others, gen)
			if r.From == self {
				k.against = max(k.against, gen)
			}
		case gen > k.mine:
			k.mine, k.node = gen, r.From
		}
	}
	return k
}

// valid reports that nothing has happened since self's claim.
func (k rounds) valid() bool { return k.mine > max(k.others, k.ranges) }

// spaces returns the names of the rings that hold addresses, sorted: all but
// those that stand for a right.
func spaces(sn *state.Snapshot, ringID string) []string {
	names := map[string]bool{}
	for k := range ringsOf(sn) {
		if k.id == ringID && !slices.Contains(seats, k.ring) && k.ring != ringClaims {
			names[k.ring] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// Unconfirmed returns the records of what self has taken over and must not use
// yet, because it is not certain that a majority holds them.
func Unconfirmed(sn *state.Snapshot, self state.NodeID, ringID string) []state.Record {
	var out []state.Record
	for rec, r := range state.All[state.Range](sn) {
		if r.RingID == ringID && r.Owner == self && r.Until == state.Unconfirmed &&
			len(pending(Resolve(sn, r.Ring, ringID), self, &rec)) > 0 {
			out = append(out, rec)
		}
	}
	return out
}

// Confirm returns the ops that make taken-over space usable by self at
// now + rest(ring, from). A majority must know the same as the snapshot.
//
// ErrClaim: another node has claimed since self took the space over.
func Confirm(sn *state.Snapshot, self state.NodeID, ringID string,
	rest func(ring string, from state.NodeID) time.Duration, now time.Time) ([]state.Op, error) {
	k := roundsOf(sn, self, ringID)
	if k.mine <= k.others {
		return nil, ErrClaim
	}
	var ops []state.Op
	for _, rec := range Unconfirmed(sn, self, ringID) {
		r := *rec.Val().(*state.Range)
		if r.From != "" && rec.Version.Gen != k.mine {
			return nil, ErrClaim
		}
		ring := Resolve(sn, r.Ring, ringID)
		r.Until = 0
		if d := rest(r.Ring, r.From); d > 0 && !slices.Contains(seats, r.Ring) {
			r.Until = now.Add(d).Unix()
		}
		for _, r.Prefix = range pending(ring, self, &rec) {
			gen := k.mine + middle
			if r.From == "" { // self's own from before it was forgotten: a network founded anew counts more
				gen = ring.gen(r.Prefix) + 1
			}
			ops = append(ops, rangeOp(r, gen))
		}
	}
	return ops, nil
}

// pending returns what of an unconfirmed record still counts.
func pending(ring *Ring, self state.NodeID, rec *state.Record) []netip.Prefix {
	var set []netipx.IPRange
	for _, p := range ring.Parts {
		if p.Owner == self && p.Gen == rec.Version.Gen && p.Until == state.Unconfirmed {
			set = append(set, partRange(p))
		}
	}
	return prefixes(intersect(normal(set), []netipx.IPRange{rangeOf(rec.Val().(*state.Range).Prefix)}))
}

// renew writes the ranges of self again if another node has claimed them: self runs
// after all, so a takeover that did not reach it must not count later.
// If it was forgotten, what it still owns goes out of use until Confirm: those
// who forgot it did not know of that, and may give the same addresses to others.
func (w *yield) renew(forgotten bool) {
	if w.against == 0 && !forgotten {
		return
	}
	taken := map[string][]netipx.IPRange{} // by self, and not confirmed: not its own yet
	for _, rec := range Unconfirmed(w.sn, w.self, w.ringID) {
		if r := rec.Val().(*state.Range); r.From != "" {
			taken[r.Ring] = append(taken[r.Ring], rangeOf(r.Prefix))
		}
	}
	for _, name := range append(spaces(w.sn, w.ringID), seats...) {
		ring := w.ring(name)
		if ring == nil {
			continue
		}
		for _, part := range ring.Parts {
			r := state.Range{Ring: name, RingID: w.ringID, Owner: w.self, Until: part.Until}
			if forgotten && !slices.Contains(seats, name) {
				r.Until = state.Unconfirmed
			}
			own := []netipx.IPRange{partRange(part)}
			if part.Until == state.Unconfirmed {
				own = subtract(own, normal(taken[name]))
			}
			if part.Owner != w.self || part.Gen > w.against && r.Until == part.Until {
				continue
			}
			for _, r.Prefix = range prefixes(own) {
				w.ops = append(w.ops, rangeOp(r, w.above(ring, r.Prefix)))
			}
		}
	}
}

// above is a generation above all that is known of a prefix and above the
// claims against self.
func (w *yield) above(ring *Ring, p netip.Prefix) uint64 { return max(ring.gen(p), w.against) + 1 }
