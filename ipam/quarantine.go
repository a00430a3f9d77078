package ipam

import (
	"fmt"
	"net/netip"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
)

// DefaultQuarantine is how long taken-over space rests before anything in it
// is given out: time for a node that was only cut off to come back and learn of
// it, and for what still speaks to its workloads to notice.
const DefaultQuarantine = 10 * time.Minute

// quarantine returns what of the ring rests at a time. It is not sorted.
func (r *Ring) quarantine(now time.Time) []netipx.IPRange {
	if r.until <= now.Unix() {
		return nil
	}
	var out []netipx.IPRange
	for _, p := range r.Parts {
		if p.Until > now.Unix() {
			out = append(out, partRange(p))
		}
	}
	return out
}

// resting returns until when some of s rests.
func (r *Ring) resting(s netipx.IPRange, now time.Time) (time.Time, bool) {
	var until int64
	for _, p := range r.Parts {
		if p.Until > now.Unix() && s.Overlaps(partRange(p)) {
			until = max(until, p.Until)
		}
	}
	return time.Unix(until, 0), until != 0
}

// usable returns what a node owns but for what rests.
func (r *Ring) usable(node state.NodeID, now time.Time) []netipx.IPRange {
	rest := r.quarantine(now)
	if len(rest) == 0 {
		return r.owned(node)
	}
	return subtract(r.owned(node), normal(rest))
}

// restingUnits counts what a node owns that rests, in prefixes of a length.
func (r *Ring) restingUnits(node state.NodeID, bits int) uint64 {
	var n uint64
	for _, p := range prefixes(intersect(r.owned(node), normal(r.quarantine(time.Now())))) {
		n = satAdd(n, units(p, bits))
	}
	return n
}

func restError(until time.Time) error {
	if until.Unix() == state.Unconfirmed {
		return fmt.Errorf("taken over from a forgotten node, in quarantine until a majority of the nodes has "+
			"confirmed that: %w",
			ErrInUse)
	}
	return fmt.Errorf("taken over from a forgotten node, in quarantine until %s: %w", until.Format(time.TimeOnly), ErrInUse)
}

// takenOver reports that some of a prefix was taken from a node without its
// consent once, whichever node has it now. Rings that were founded after their founder
// was forgotten count too: it may come back with one of the same name.
func (r *Ring) takenOver(p netip.Prefix) bool { return r.gen(p) >= round }
