package liveness

import (
	"testing"
	"time"

	"nodenet/internal/state"
)

// A server that has just started counts a node as alive only when something besides the membership shows it.
func TestStarterDoubtsTheMembership(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	const peer, x = 1, 2
	old, last := state.Mark{Epoch: 7, Seq: 3}, state.Mark{Epoch: 7, Seq: 9}
	for name, tt := range map[string]struct {
		do          func(k *tracker, id state.NodeID, sign func(state.Mark))
		want, later want // during the grace and after it
	}{
		"nobody knows it": {want: want{state.Unknown, true}, later: want{state.Unknown, false}},
		"the tables bring what it signed meanwhile": {func(k *tracker, _ state.NodeID, sign func(state.Mark)) { sign(last) },
			want{state.Unknown, true}, want{state.Unknown, false}},
		"it signs something": {func(k *tracker, id state.NodeID, sign func(state.Mark)) {
			k.base = map[state.NodeID]state.Mark{id: old}
			sign(last)
		}, want{state.Alive, true}, want{state.Alive, true}},
		"a peer confirms it": {func(k *tracker, id state.NodeID, _ func(state.Mark)) {
			k.confirm([]state.NodeID{id})
		}, want{state.Alive, true}, want{state.Alive, true}},
		"one peer confirms it, another one saw it die": {func(k *tracker, id state.NodeID, sign func(state.Mark)) {
			k.confirm([]state.NodeID{id})
			k.tell(id, start, last, start)
			k.confirm([]state.NodeID{id})
			sign(last)
		}, want{state.Dead, false}, want{state.Dead, false}},
		"it signs something after a peer saw it die": {func(k *tracker, id state.NodeID, sign func(state.Mark)) {
			k.base = map[state.NodeID]state.Mark{id: old}
			k.tell(id, start, old, start)
			sign(last)
		}, want{state.Alive, true}, want{state.Alive, true}},
	} {
		t.Run(name, func(t *testing.T) {
			n := ids(3)
			k, mark := newTracker(n[0], timings, start), old
			k.mark = func(id state.NodeID) state.Mark { return mark }
			k.join(n[x], Member{Epoch: 7, Acked: start.Add(time.Hour)})
			speaks := func(now time.Time) map[state.NodeID]time.Time { return map[state.NodeID]time.Time{n[peer]: now} }
			k.compute(start, n, nil, speaks(start))
			if tt.do != nil {
				tt.do(k, n[x], func(m state.Mark) { mark = m })
			}
			for i, want := range []want{tt.want, tt.later} {
				after := []time.Duration{time.Second, time.Minute}[i]
				now := start.Add(after)
				live, _ := k.compute(now, n, nil, speaks(now))
				if l := live[n[x]]; l.State != want.state || l.Serving != want.serving {
					t.Errorf("after %s: %s, serving %v, want %+v", after, l.State, l.Serving, want)
				}
			}
		})
	}
}

// A peer that was cut off reports nearly all nodes as dead. A server that has just started and has
// heard otherwise keeps them.
func TestStarterKeepsNodesThatACutOffPeerLost(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	n := ids(10)
	k := newTracker(n[0], timings, start)
	for _, id := range n[1:] {
		k.join(id, Member{Epoch: 1, Acked: start})
	}
	k.compute(start, n, nil, nil)
	k.confirm(n)
	k.compute(start, n, nil, nil)
	list := func(ids []state.NodeID) (out []Absence) {
		for _, id := range ids {
			out = append(out, Absence{Node: id})
		}
		return out
	}
	if !k.cutOff(list(n[2:])) || k.cutOff(list(n[2:5])) {
		t.Error("want 8 lost nodes of 10 to be the peer's own loss, and 3 not")
	}
}

// Reports of peers count only until this node gets a sign of life itself.
func TestOwnProbesCountMoreThanPeers(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	n := ids(12)
	self, peer, gone := n[0], n[1], n[2]
	k := signing(newTracker(self, timings, start))
	at := func(s int) time.Time { return start.Add(time.Duration(s) * time.Second) }
	see := func(s int, want want) {
		t.Helper()
		live, _ := k.compute(at(s), n, nil, nil)
		if l := live[gone]; l.State != want.state || l.Serving != want.serving {
			t.Errorf("after %d s: %+v, want %+v", s, l, want)
		}
	}
	see(0, want{state.Unknown, true})
	k.join(peer, Member{Epoch: 1, Acked: at(1000)})
	see(1, want{state.Unknown, true})
	for _, id := range n[2:] { // far more than are alive: that is no reason to think that this node is cut off
		k.tell(id, at(-5), state.Mark{}, at(2))
	}
	see(2, want{state.Dead, false})
	k.join(gone, Member{Epoch: 1, Acked: at(1000)})
	see(3, want{state.Alive, true})
	k.leave(gone, 1)
	see(4, want{state.Dead, true}) // the usual hold
	see(8, want{state.Dead, false})
}
