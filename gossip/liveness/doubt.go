package liveness

import (
	"context"
	"maps"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/state"
)

// All members share the key of the membership's packets, and anybody can record these packets
// and send them again. So the membership alone shows that a node lives only once that was
// proved in another way. Until then the node is in doubt: all nodes are when this process
// starts, and each one again when it dies. One of these ends the doubt:
//
//   - The node speaks on a stream, where TLS proves its key.
//   - It has signed something new. Records that this node missed while it was off are not new.
//   - A connected peer confirms that it lives. In a large cluster most nodes have no stream to
//     each other. This does not count for a node that was seen to die, here or by another peer.

// doubt is what is known of a node in doubt.
type doubt struct {
	mark      state.Mark // how far its signed history was known when it died
	dead      bool       // it died, here or for a peer
	confirmed bool       // by a peer
}

// maxTold bounds the dead nodes that peers can name while this node does not have the tables yet.
const maxTold = 1 << 14

// review ends the doubt in a node that has proved to live, and begins it for one that is new.
// The node was heard on a stream since this process runs, and talking says that it still is.
func (k *tracker) review(id state.NodeID, heard, talking bool) {
	d, doubted := k.doubts[id]
	if _, met := k.live[id]; !doubted && met || id == k.self {
		return
	}
	if talking || heard && !d.dead || k.signedSince(id, d) {
		delete(k.doubts, id)
	} else if !doubted {
		k.doubts[id] = d
	}
}

// signedSince reports whether a node has signed something since the doubt in it began.
func (k *tracker) signedSince(id state.NodeID, d doubt) bool {
	m := k.signed(id)
	return k.base != nil && m.Compare(d.mark) > 0 && m.Compare(k.base[id]) > 0
}

// proven reports whether the membership alone may show that a node lives.
func (k *tracker) proven(id state.NodeID) bool {
	d, doubted := k.doubts[id]
	return !doubted || d.confirmed
}

// starting reports whether this node may still learn from its peers who is dead.
func (k *tracker) starting(now time.Time) bool {
	return k.company.IsZero() || now.Sub(k.company) < k.t.Grace
}

// listens reports whether it counts that a peer takes a node for dead. It does until this node
// has found out itself. Against a confirmation by other peers, it does only while this node starts.
func (k *tracker) listens(id state.NodeID, now time.Time) bool {
	d, l := k.doubts[id], k.live[id]
	switch {
	case id == k.self || l.State.Living() && !d.confirmed:
		return false
	case l == state.Live{} || d.confirmed:
		return k.starting(now) && len(k.told) < maxTold
	}
	return true
}

// cutOff reports whether a peer that reports nodes as dead was probably cut off itself: over half of
// those that are alive for this node are among them.
func (k *tracker) cutOff(list []Absence) bool {
	alive, lost := 0, 0
	for _, l := range k.live {
		if l.State.Living() {
			alive++
		}
	}
	for _, a := range list {
		if k.live[a.Node].State.Living() {
			lost++
		}
	}
	return alive >= 5 && 2*lost > alive
}

// tell takes in that a peer counts a node as dead, since when, and how far the node's history went.
func (k *tracker) tell(id state.NodeID, since time.Time, mark state.Mark, now time.Time) {
	if !k.listens(id, now) {
		return
	}
	d := k.doubts[id]
	if !d.dead {
		d = doubt{mark: k.signed(id), dead: true}
		k.told[id] = since
	}
	if mark.Compare(d.mark) > 0 {
		d.mark = mark
	}
	k.doubts[id] = d
}

// confirm takes in that a peer counts nodes as alive.
func (k *tracker) confirm(ids []state.NodeID) {
	for _, id := range ids {
		if d, doubted := k.doubts[id]; doubted && !d.dead {
			d.confirmed = true
			k.doubts[id] = d
		}
	}
}

// unconfirmed returns the nodes that the membership shows and a peer might confirm.
func (k *tracker) unconfirmed() (ids []state.NodeID) {
	for id, d := range k.doubts {
		if m := k.members[id]; m != nil && m.Up && !d.dead && !d.confirmed && k.live[id].State != state.Left {
			ids = append(ids, id)
		}
	}
	return ids
}

// prune drops what was said of nodes that turned out to be unknown.
func (k *tracker) prune(known map[state.NodeID]bool) {
	strange := func(id state.NodeID) bool { return !known[id] }
	maps.DeleteFunc(k.doubts, func(id state.NodeID, _ doubt) bool { return strange(id) })
	maps.DeleteFunc(k.silences, func(id state.NodeID, _ *silence) bool { return strange(id) })
	maps.DeleteFunc(k.told, func(id state.NodeID, _ time.Time) bool { return strange(id) })
}

// pace is when peers were last asked who lives, about how many nodes, and how long to wait
// until the next time: the longer, the more questions led to nothing.
type pace struct {
	asked time.Time
	nodes int
	pause time.Duration
}

// settleDoubts asks a peer about the nodes that it may confirm, and returns when to do so
// again at the latest.
func (m *Monitor) settleDoubts(ctx context.Context, p *pace) time.Duration {
	m.mu.Lock()
	ids := m.track.unconfirmed()
	m.mu.Unlock()
	if len(ids) == 0 {
		*p = pace{}
		return m.o.Timings.Grace
	}
	least := min(m.o.Timings.Ask/50+m.o.Slack(), m.o.Timings.Ask)
	if len(ids) != p.nodes {
		p.nodes, p.pause = len(ids), least
	}
	if time.Since(p.asked) >= p.pause {
		p.asked, p.pause = time.Now(), backoff.Policy{First: least, Most: m.o.Timings.Ask}.Next(p.pause)
		m.o.Ask(ctx, ids)
	}
	return p.pause
}

// Confirm takes in that a peer counts nodes as alive.
func (m *Monitor) Confirm(ids []state.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.track.confirm(ids)
	m.Wake()
}

// CaughtUp notes how far the signed histories are known after the first complete comparison with
// a peer: from then on, whatever comes beyond that is new. Later calls change nothing.
func (m *Monitor) CaughtUp() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.track.base != nil {
		return
	}
	m.track.base = map[state.NodeID]state.Mark{}
	for _, h := range m.o.Store.Snapshot().Heads() {
		m.track.base[h.Owner] = h.Mark
	}
}

// Returns reports whether the membership shows a node that is in doubt.
func (m *Monitor) Returns(id state.NodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	member := m.track.members[id]
	return member != nil && member.Up && !m.track.proven(id)
}

// DiedAt returns how far the signed history of a dead node was known when it died; zero: it is not dead.
func (m *Monitor) DiedAt(id state.NodeID) state.Mark {
	m.mu.Lock()
	defer m.mu.Unlock()
	if d := m.track.doubts[id]; d.dead {
		return d.mark
	}
	return state.Mark{}
}
