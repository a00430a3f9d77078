package liveness

import (
	"net/netip"
	"time"

	"nodenet/internal/state"
)

// Member is what memberlist says about the newest epoch of a node.
type Member struct {
	Epoch      uint64
	Up         bool
	Name       string
	Addr       netip.Addr
	GossipPort uint16
	SyncPort   uint16
	Acked      time.Time // last answer to a probe of ours
}

// Member returns what the membership says about a node; zero: nothing.
func (m *Monitor) Member(id state.NodeID) (member Member, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.track.members[id]; p != nil {
		return *p, true
	}
	return Member{}, false
}

// Members returns a copy of what the membership says about all nodes.
func (m *Monitor) Members() map[state.NodeID]Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make(map[state.NodeID]Member, len(m.track.members))
	for id, p := range m.track.members {
		out[id] = *p
	}
	return out
}

// Join notes that the membership has seen a node. It returns what was known before, and whether the news counts:
// that of an older epoch does not.
func (m *Monitor) Join(id state.NodeID, member Member) (was Member, counts bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.track.members[id]; p != nil {
		was = *p
	}
	if counts = m.track.join(id, member); counts {
		m.Wake()
	}
	return was, counts
}

// Leave notes that the membership gave up an epoch of a node, and reports whether that counts. With forget, the
// node is then no longer remembered as a member.
func (m *Monitor) Leave(id state.NodeID, epoch uint64, forget bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.track.leave(id, epoch) {
		return false
	}
	if forget {
		delete(m.track.members, id)
	}
	m.Wake()
	return true
}

// Ack notes that a node has answered a probe.
func (m *Monitor) Ack(id state.NodeID, epoch uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.track.ack(id, epoch, time.Now())
}

// IgnoreEpoch ignores an epoch from now on, because it belongs to a copy of the node's disk, and restores what was
// known before the copy joined.
func (m *Monitor) IgnoreEpoch(id state.NodeID, was Member, epoch uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.track.ignoreEpoch(id, was, epoch)
	m.Wake()
}
