package liveness

import (
	"context"
	"sync"
	"time"

	"nodenet/internal/state"
)

// Late is not dead. When a node's daemon falls silent, probes of its kernel decide what follows, up to Timings.Keep:
//
//	sync port  data path  state             its backends
//	open       responds   suspect, stalled  stay
//	closed     responds   dead              stay for services that have no others
//	either     silent     as above          are withdrawn after Timings.Hold
//
// Anybody on the path can forge these responses. So they only delay a death or a withdrawal, and revive nothing.

// maxProbes bounds the nodes that are probed at the same time.
const maxProbes = 128

// keepSlack is how many times its slack a late node waits beyond Timings.Keep: its own membership may be what lags.
const keepSlack = 15

// Kernel is the result of probing a node.
type Kernel struct {
	Listens  bool // the daemon's process exists
	Forwards bool // packets reach the node's workloads
}

// silence is the state of a node whose daemon does not respond. Until the first probe ends, its kernel counts as alive.
type silence struct {
	since    time.Time
	extra    time.Duration // added to Timings.Keep, because this node was late itself
	closed   bool          // a probe found no process
	pathLost time.Time     // zero: the data path responds
	probed   time.Time     // when the last probe ended
	probing  bool
}

// weigh returns the state of a node that membership and links alone would give the state st.
func (k *tracker) weigh(id state.NodeID, was, st state.Liveness, now time.Time) (_ state.Liveness, stalled bool) {
	if st != state.Dead && (st != state.Unknown || k.starting(now) && k.silences[id] == nil) {
		delete(k.silences, id)
		return st, false
	}
	if _, told := k.told[id]; told || k.doubts[id].dead || was == state.Dead || was == state.Left {
		return st, false
	}
	if k.silences[id] == nil {
		k.silences[id] = &silence{since: now}
	}
	if s := k.silences[id]; !s.closed {
		s.extra = max(s.extra, keepSlack*k.slack)
	}
	switch {
	case !k.late(id, now):
		return st, false
	case was == state.Unknown, !k.live[id].Stalled && now.Sub(k.silences[id].since) < k.slack:
		return was, false
	}
	return state.Suspect, true
}

// late reports whether a silent node's daemon may still respond.
func (k *tracker) late(id state.NodeID, now time.Time) bool {
	s := k.silences[id]
	return s != nil && !s.closed && now.Sub(s.since) < k.t.Keep+s.extra
}

// forwards reports whether a silent node's workloads count as reachable.
func (k *tracker) forwards(id state.NodeID, now time.Time) bool {
	s, hold := k.silences[id], k.t.Hold
	if k.late(id, now) {
		hold += k.slack
	}
	return s != nil && now.Sub(s.since) < k.t.Keep+s.extra && (s.pathLost.IsZero() || now.Sub(s.pathLost) < hold)
}

// probesDue returns the nodes to probe now, and marks them. A node of a large cluster is probed by many, and so less
// often by each.
func (k *tracker) probesDue(now time.Time) map[state.NodeID]*silence {
	due, interval := map[state.NodeID]*silence{}, k.t.Probe*time.Duration(2+len(k.live)/16)+k.slack
	for id, s := range k.silences {
		matters := k.late(id, now) || k.live[id].Serving && k.forwards(id, now)
		if k.live[id].State == state.Unknown && min(now.Sub(s.since), now.Sub(s.probed)) < 8*k.slack {
			continue // a busy node has many that the membership has yet to show
		}
		if matters && !s.probing && k.probing < maxProbes && (now.Sub(s.probed) >= interval || !s.pathLost.IsZero() &&
			now.Sub(s.probed) >= k.t.Probe) {
			s.probing, due[id] = true, s
			k.probing++
		}
	}
	return due
}

// probed takes in the result of a probe.
func (k *tracker) probed(s *silence, r Kernel, now time.Time) {
	switch {
	case r.Forwards:
		s.pathLost = time.Time{}
	case s.probed.IsZero():
		s.pathLost = s.since
	case s.pathLost.IsZero():
		s.pathLost = now
	}
	s.closed, s.probed, s.probing = s.closed || !r.Listens, now, false
	k.probing--
}

// probeSilent starts the probes that are due.
func (m *Monitor) probeSilent(ctx context.Context, running *sync.WaitGroup) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, s := range m.track.probesDue(time.Now()) {
		running.Go(func() {
			r := m.o.Probe(ctx, id)
			m.mu.Lock()
			defer m.mu.Unlock()
			m.track.probed(s, r, time.Now())
			m.Wake()
		})
	}
}
