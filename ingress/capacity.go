package ingress

import "time"

// An ejection outlasts the probes that justify it, so it is a suspicion. Together with the backends that placement
// avoids, ejections take at most half of a route's capacity. The caller holds o.mu for all methods.

// capacityScale lets up to eight paths divide a weight without a remainder.
const capacityScale = 840

// capacity is the backend's weight, of which each path to another site carries a part.
func (b backend) capacity() int { return b.weight * capacityScale / max(b.paths, 1) }

// withinBound reports whether at most half of the capacity is ejected or avoided, if one more backend is ejected.
// That may be nil.
func (o *outliers) withinBound(next *member) bool {
	total := 0
	taken := 0
	for _, m := range o.members {
		total += m.capacity()
		if m == next || m.avoided || o.ejected[m] != nil {
			taken += m.capacity()
		}
	}
	return 2*taken <= total
}

// enforceBound ends the ejections that a new plan has left no room for.
func (o *outliers) enforceBound() {
	for m := range o.ejected {
		if !o.withinBound(nil) {
			o.endWatch(m)
			m.silence = silence{requests: 1, since: time.Now(), failed: true} // so that it is a suspect again
		}
	}
}
