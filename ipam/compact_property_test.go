package ipam

import (
	"time"

	"pgregory.net/rapid"

	"nodenet/internal/state"
)

// upgrade gives all nodes the features of this version.
func (m *sim) upgrade(t *rapid.T) {
	for _, n := range m.nodes {
		if err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
			old, _ := state.Lookup[state.Node](sn, state.SelfID(n.id))
			self := *old
			self.Features = state.Features()
			return []state.Op{state.Put(state.Owner, state.KindNode, "self", self)}, nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	m.sync(t)
}

// compact runs a step of the compaction, without the daemon's care for takeovers and dead nodes. No node declares its
// networks here, so each surrenders all that is free of them.
func (m *sim) compact(t *rapid.T) {
	n, surrender := m.node(t), rapid.Bool().Draw(t, "surrender")
	if err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		if f := m.byID[Founder(sn, ringID)]; surrender && !f.left && f.reaches(n) {
			return Surrender(sn, ringID, time.Now())[n.id], nil
		}
		return Coalesce(sn, n.id, ringID, time.Now()), nil
	}); !expected(err) {
		t.Fatalf("compact: %v", err)
	}
	m.reopen(t)
}
