package liveness

import (
	"maps"
	"slices"
	"time"

	"nodenet/internal/state"
)

// A node that starts cannot tell a dead node from one that it has not met yet,
// and would use its records for the whole grace. Two sources know better: what
// this node knew when it last ran, and its peers. Any sign of life that the node
// gets itself counts more.

// Absence is a dead node, as one node reports it to another.
type Absence struct {
	Node state.NodeID `cbor:"1,keyasint"`
	For  uint32       `cbor:"2,keyasint,omitempty"` // seconds
	// Head is the last that the node is known to have signed. Records up to there do
	// not show that it lives, even when they are new to the receiver.
	Head state.Head `cbor:"3,keyasint,omitzero"`
}

// absent returns the nodes whose records are not used although they never left, and since when they are dead.
func (k *tracker) absent(now time.Time) map[state.NodeID]time.Time {
	out := map[state.NodeID]time.Time{}
	for id, l := range k.live {
		if !l.Serving && l.State != state.Left && (l.State == state.Dead || !k.late(id, now)) {
			out[id] = l.Since
		}
	}
	return out
}

// Absent returns the dead nodes and since when they are dead, for Recall at the next start. The list is not sure
// while no other node lives: then this node may be the one that is cut off.
func (m *Monitor) Absent() (dead map[state.NodeID]time.Time, sure bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.track.absent(time.Now()), m.track.accompanied(m.track.live)
}

// Recall starts with the liveness that this node saved when it last ran, so that
// dead nodes get no traffic until the first peer is connected. It is called before Run.
func (m *Monitor) Recall(dead map[state.NodeID]time.Time) {
	if len(dead) == 0 {
		return
	}
	nodes := nodesOf(m.o.Store.Snapshot())
	m.mu.Lock()
	maps.Copy(m.track.told, dead)
	live, _ := m.track.compute(time.Now(), nodes.known, nodes.left, nil)
	m.mu.Unlock()
	m.o.Store.SetLiveness(live)
}

// Absences returns the dead nodes for a peer, which passes them to Believe.
func (m *Monitor) Absences() (list []Absence) {
	sn := m.o.Store.Snapshot()
	dead, _ := m.Absent()
	for id, since := range dead {
		list = append(list, Absence{id, uint32(max(0, time.Since(since)/time.Second)), sn.Head(id)})
	}
	return list
}

// Believe takes in which nodes a peer reports as dead. It changes the list.
func (m *Monitor) Believe(list []Absence) {
	now := time.Now()
	m.mu.Lock()
	cutOff := m.track.cutOff(list)
	news := slices.DeleteFunc(list, func(a Absence) bool {
		return !a.Node.Valid() || !m.track.listens(a.Node, now) || cutOff && m.track.live[a.Node].State.Living()
	})
	m.mu.Unlock()
	for i := range news {
		if a := &news[i]; !m.o.Store.SignedBy(&a.Head, a.Node) {
			a.Head.Mark = state.Mark{}
		}
	}
	m.mu.Lock()
	for _, a := range news {
		m.track.tell(a.Node, now.Add(-time.Duration(a.For)*time.Second), a.Head.Mark, now)
	}
	m.mu.Unlock()
	m.Wake()
}
