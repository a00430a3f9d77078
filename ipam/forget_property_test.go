package ipam

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"nodenet/internal/state"
)

// TestTakeovers is TestCluster with many deaths, cuts and takeovers, by nodes
// that have space of their own from the start.
func TestTakeovers(t *testing.T) {
	simulate(t, 4, 5, func(t *rapid.T, m *sim) map[string]func(*rapid.T) {
		m.sync(t)
		for _, n := range m.nodes[1:] {
			if err := Grow(context.Background(), n.store, n.id, ringID, simSpecs[0], netip.Prefix{}, m); err != nil {
				t.Fatalf("grow: %v", err)
			}
		}
		m.sync(t)
		return map[string]func(*rapid.T){
			"": m.check,
			// rapid prefers what comes first in the alphabet.
			"1 forget": m.forget, "2 die": m.die, "3 return": m.comeBack, "4 confirm": m.confirm,
			"5 later": m.later, "6 cut": m.cutOff, "7 give way": m.giveWay, "allocate": m.allocate,
			"grow": m.grow, "leave": m.leave, "merge": m.merge, "service": m.service,
		}
	})
}

// lags reports that a node is forgotten and dead, or back but has yet to obey.
func (m *sim) lags(all *state.Snapshot, id state.NodeID) bool {
	n := m.byID[id]
	if n == nil {
		return false
	}
	for rec := range state.All[state.Forgotten](all) {
		if state.NodeID(rec.ID.Key) == id {
			f, heard := n.store.Snapshot().Get(rec.ID)
			return n.down || !heard || f.Version != rec.Version || len(GiveWay(all, id, ringID)) > 0
		}
	}
	return false
}

// die stops a node; what it has written stays with it.
func (m *sim) die(t *rapid.T) {
	n := m.node(t)
	n.down = m.peer(t, n, "witness") != nil && rapid.IntRange(0, 3).Draw(t, "really") == 0
	m.reopen(t)
}

// cutOff leaves a node running that reaches nobody.
func (m *sim) cutOff(t *rapid.T) {
	n := m.node(t)
	n.cut = n.cut || m.peer(t, n, "witness") != nil && rapid.IntRange(0, 3).Draw(t, "really") == 0
	m.reopen(t)
}

// forget is what `nodectl node forget` does, up to the takeover: whoever
// forgets claims the right to, and a majority of the known nodes agrees. They
// hold the claim, and whoever forgets knows all that they know of the rings.
// It can crash at each of its writes.
func (m *sim) forget(t *rapid.T) {
	n := m.node(t)
	dead := m.pick(t, "dead", func(o *simNode) bool { return o != n && !o.left && !o.reaches(n) })
	if dead == nil {
		return
	}
	if m.claim(t, n, dead) {
		m.takeOver(t, n, dead)
		// What nobody has heard of yet is where two takeovers can meet.
		away := rapid.IntRange(0, 3).Draw(t, "away") == 0
		n.down, n.cut = away && n.log.hasCrashed(), n.cut || away && !n.log.hasCrashed()
	}
	m.reopen(t)
}

// claim begins a takeover and reports whether a majority agrees. Without a dead
// node it is for what was taken over earlier.
func (m *sim) claim(t *rapid.T, n, dead *simNode) bool {
	for _, o := range m.others(n) {
		merge(t, o, n, nil, 0)
	}
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) { return Claim(sn, n.id, ringID, idOf(dead)), nil })
	return err == nil && m.agree(t, n, dead)
}

func (m *sim) takeOver(t *rapid.T, n, dead *simNode) {
	n.log.crashNext(rapid.SampledFrom([]fault{noFault, noFault, noFault, crashBefore, crashAfter}).Draw(t, "fault"))
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) { return forgetOps(sn, n, dead) })
	if err != nil && !errors.Is(err, errCrash) && !errors.Is(err, ErrGiveWay) {
		t.Fatalf("forget: %v", err)
	}
}

// confirm is what a node does that has taken space over: it can use the space
// some time after a majority knows. After a crash, or when others have claimed
// meanwhile, it begins again.
func (m *sim) confirm(t *rapid.T) {
	n := m.nodeThat(t, func(n *simNode) bool { return len(Unconfirmed(n.store.Snapshot(), n.id, ringID)) > 0 })
	if n == nil {
		return
	}
	if rapid.Bool().Draw(t, "again") && m.claim(t, n, nil) {
		m.takeOver(t, n, nil)
	}
	if m.agree(t, n, nil) {
		if err := confirm(n, time.Hour); err != nil && !errors.Is(err, errCrash) && !errors.Is(err, ErrClaim) {
			t.Fatalf("confirm: %v", err)
		}
	}
	m.reopen(t)
}

// agree makes the others hold what a node knows, and reports whether a majority
// then knows the same. All count that are not forgotten in its eyes, and the
// dead one that it is about to forget.
func (m *sim) agree(t *rapid.T, n, dead *simNode) bool {
	gone := n.store.Snapshot().Gone()
	known, same := 0, 1
	for _, o := range m.nodes {
		if !o.left && (o == n || o == dead || !gone.Node(o.id)) {
			known++
		}
	}
	for _, o := range m.others(n) {
		merge(t, n, o, nil, 0)
		if o.store.Flush() == nil && bytes.Equal(RingSum(o.store.Snapshot(), ringID), RingSum(n.store.Snapshot(), ringID)) {
			same++
		}
	}
	return 2*same > known
}

// others returns the nodes that another one can reach.
func (m *sim) others(n *simNode) []*simNode {
	return slices.DeleteFunc(slices.Clone(m.nodes), func(o *simNode) bool { return o == n || o.left || !o.reaches(n) })
}

// later lets the rests of all takeovers end. Until then everybody who runs has
// heard of them.
func (m *sim) later(t *rapid.T) {
	m.calm()
	for range 2 {
		for _, n := range m.nodes {
			for _, o := range m.others(n) {
				if !n.down {
					merge(t, n, o, nil, 0)
				}
			}
		}
	}
	m.reopen(t)
	time.Sleep(2 * time.Hour)
}

// calm takes back the crashes that are to come.
func (m *sim) calm() {
	for _, o := range m.nodes {
		o.log.crashNext(noFault)
	}
}

// comeBack starts a dead node with its old disk. It hears the others and gives
// way before it serves anybody, since one that is alone cannot know better.
func (m *sim) comeBack(t *rapid.T) {
	n := m.pick(t, "node", func(n *simNode) bool { return n.down || n.cut })
	if n == nil || !slices.ContainsFunc(m.nodes, func(o *simNode) bool { return o != n && !o.left && o.reaches(o) }) {
		return
	}
	n.down, n.cut = false, false
	n.close()
	n.open(t)
	m.calm() // it would be told again
	for _, o := range m.others(n) {
		merge(t, o, n, nil, 0)
	}
	m.obey(t, n)
}

// giveWay is what each node does when the rings change.
func (m *sim) giveWay(t *rapid.T) { m.obey(t, m.node(t)) }

func (m *sim) obey(t *rapid.T, n *simNode) {
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) { return GiveWay(sn, n.id, ringID), nil })
	if err != nil && !errors.Is(err, errCrash) {
		t.Fatalf("give way: %v", err)
	}
	m.reopen(t) // whether it crashed before or after the write
	for key := range m.vips {
		rec, ok := n.store.Snapshot().Get(state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: key})
		if ok && rec.Deleted {
			delete(m.vips, key) // its service is given another one
		}
	}
}
