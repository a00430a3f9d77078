package liveness

import (
	"maps"
	"time"

	"nodenet/internal/state"
)

// The standby of a floating IP probes the holder's kernel on their LAN, and so notices a power cut seconds before the
// membership does. Its report makes the node stalled and a last resort at once: other nodes take its roles, and
// services prefer other backends. The membership still decides about its death and the withdrawal of its records.

// outage is a report that a node's kernel does not respond.
type outage struct {
	since time.Time
	over  bool // the node was heard again
}

// Unreachable takes in that a node's kernel has not responded since some time, as confirmed by a witness. The report
// has no effect if the node was heard after that time.
func (m *Monitor) Unreachable(id state.NodeID, since time.Time) {
	heard := m.o.Heard()[id]
	m.mu.Lock()
	defer m.mu.Unlock()
	m.track.reportOutage(id, since, heard)
	m.Wake()
}

func (k *tracker) reportOutage(id state.NodeID, since, heard time.Time) {
	if id != k.self && !k.heardSince(id, since, heard) {
		k.outages[id] = outage{since: since}
	}
}

// heardSince reports whether a node has spoken on a link or responded to the membership's probe after some time.
func (k *tracker) heardSince(id state.NodeID, since, heard time.Time) bool {
	m := k.members[id]
	return heard.After(since) || m != nil && m.Acked.After(since)
}

// reviewOutages ends the outages of nodes that were heard, and drops old ones. A node that returns stays unsteady for
// a while: its link may be flapping, which its own record shows only after several losses.
func (k *tracker) reviewOutages(now time.Time, heard map[state.NodeID]time.Time) {
	for id, o := range k.outages {
		o.over = o.over || k.heardSince(id, o.since, heard[id])
		k.outages[id] = o
	}
	maps.DeleteFunc(k.outages, func(_ state.NodeID, o outage) bool {
		age := now.Sub(o.since)
		return age >= k.t.Grace || o.over && age >= k.t.Grace/2
	})
}

// unreachable reports whether a node has an outage that is not over.
func (k *tracker) unreachable(id state.NodeID) bool {
	o, reported := k.outages[id]
	return reported && !o.over
}

// withOutage applies a node's outage, if it has one.
func (k *tracker) withOutage(id state.NodeID, l state.Live) state.Live {
	switch o, reported := k.outages[id]; {
	case !reported:
	case o.over:
		l.Unsteady = l.State.Living()
	default:
		l.Stalled = l.State.Living()
		l.LastResort = l.Serving
	}
	return l
}
