package mesh

import (
	"slices"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
)

// The way between two nodes stays while their relay is drained and stopped. The last relay serves although it is drained.
func TestDrainedRelay(t *testing.T) {
	inWorld(t, 4, func(t *testing.T, w *world) {
		a, first, last := w.nodes[0], w.nodes[2], w.nodes[3]
		w.cutUDP(0, 1, true)
		w.wantWay(7*time.Second, 0, 1, api.WayRelayed)
		w.change(func() { first.drained = true })
		w.wantWay(3*time.Second, 0, 1, api.WayRelayed)
		w.change(func() {
			for _, n := range w.nodes {
				if slices.Contains(n.record.Relays, first.id) {
					t.Errorf("node%d still has the drained relay", n.index)
				}
			}
		})
		if needs, _ := a.mesh.Relies(first.id); needs {
			t.Error("the drained relay is needed")
		}
		first.kill()
		for range 10 {
			w.wantWay(time.Second, 0, 1, api.WayRelayed)
		}
		w.change(func() { last.drained = true })
		for range 10 {
			w.wantWay(time.Second, 0, 1, api.WayRelayed)
		}
	})
}

func TestRelayDrainedLastRanksFirst(t *testing.T) {
	for _, last := range []state.NodeID{"a", "b", "c"} {
		m := &Mesh{peers: map[state.NodeID]*peer{}}
		for _, id := range []state.NodeID{"a", "b", "c"} {
			m.peers[id] = &peer{id: id, rec: &state.WireGuard{}, living: true, drained: true, drainAt: 1}
		}
		m.peers[last].drainAt = 2
		if m.rankRelays(); m.place.ranked[0].id != last {
			t.Errorf("%s ranks first, want %s", m.place.ranked[0].id, last)
		}
	}
}
