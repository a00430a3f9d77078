package liveness

import (
	"fmt"
	"testing"
	"time"

	"nodenet/internal/state"
)

var timings = Timings{Probe: 500 * time.Millisecond, Life: 3 * time.Second, Hold: 3 * time.Second,
	Grace: 30 * time.Second}

func ids(n int) (out []state.NodeID) {
	for i := range n {
		out = append(out, state.NodeID(fmt.Sprintf("node%d", i)))
	}
	return out
}

// signing is a tracker that sees new records of every node all the time.
func signing(k *tracker) *tracker {
	m := state.Mark{Epoch: 1}
	k.mark, k.base = func(state.NodeID) state.Mark { m.Seq++; return m }, map[state.NodeID]state.Mark{}
	return k
}

// Packets of a dead node that somebody has recorded bring it back only once it has spoken on a
// stream, or signed something new.
func TestRecordedPacketsReviveNobody(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	for name, tt := range map[string]struct {
		told, signs, speaks, newLife bool
		want                         want
	}{
		"recorded packets":                    {want: want{state.Dead, false}},
		"recorded packets, dead says a peer":  {told: true, want: want{state.Dead, false}},
		"of a life that nobody has heard of":  {newLife: true, want: want{state.Dead, false}},
		"the node has signed something since": {signs: true, want: want{state.Alive, true}},
		"it speaks on a stream":               {speaks: true, want: want{state.Alive, true}},
	} {
		t.Run(name, func(t *testing.T) {
			n := ids(2)
			k, heard, mark := newTracker(n[0], timings, start), map[state.NodeID]time.Time{}, state.Mark{Epoch: 7, Seq: 3}
			k.mark, k.base = func(state.NodeID) state.Mark { return mark }, map[state.NodeID]state.Mark{n[1]: mark}
			if tt.told {
				k.tell(n[1], start, mark, start)
			} else {
				k.join(n[1], Member{Epoch: 7, Acked: start})
				k.compute(start, n, nil, nil)
				k.leave(n[1], 7)
			}
			now := start.Add(time.Minute)
			k.compute(now, n, nil, nil)
			now = now.Add(time.Minute)
			epoch := uint64(7)
			if tt.newLife {
				epoch++
			}
			k.join(n[1], Member{Epoch: epoch, Acked: now})
			if tt.signs {
				mark.Seq++
			}
			if tt.speaks {
				heard[n[1]] = now
			}
			for range 2 {
				live, _ := k.compute(now, n, nil, heard)
				if got := (want{live[n[1]].State, live[n[1]].Serving}); got != tt.want {
					t.Errorf("%v, want %v", got, tt.want)
				}
				now = now.Add(time.Millisecond)
			}
		})
	}
}

type want struct {
	state   state.Liveness
	serving bool
}

func TestUnknownNodeServesUntilOthersWereHeard(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	n := ids(3)
	k := signing(newTracker(n[0], timings, start))
	for _, s := range []struct {
		at    time.Duration
		heard bool // of n[2]
		want  bool // n[1] serves
	}{
		{0, false, true},
		{time.Hour, false, true},
		{time.Hour + time.Second, true, true},
		{time.Hour + 29*time.Second, false, true},
		{time.Hour + 32*time.Second, false, false},
	} {
		now := start.Add(s.at)
		heard := map[state.NodeID]time.Time{}
		if s.heard {
			heard[n[2]] = now
		}
		live, _ := k.compute(now, n, nil, heard)
		if l := live[n[1]]; l.State != state.Unknown || l.Serving != s.want {
			t.Errorf("after %s: %+v, want serving %v", s.at, l, s.want)
		}
	}
}

func TestLiveness(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	n := ids(2)
	self, peer := n[0], n[1]
	var k *tracker
	var heard time.Time
	at := func(s float64) time.Time { return start.Add(time.Duration(s * float64(time.Second))) }
	up := func(epoch uint64, s float64) func() {
		return func() { k.join(peer, Member{Epoch: epoch, Acked: at(s)}) }
	}
	down := func(epoch uint64) func() { return func() { k.leave(peer, epoch) } }
	type step struct {
		at   float64 // seconds since start
		do   func()
		left bool
		want want
	}
	tests := map[string][]step{
		"known from records only": {
			{at: 0, want: want{state.Unknown, true}},
			{at: 31, want: want{state.Unknown, true}}, // nobody else was heard: we may be the ones cut off
			{at: 1e6, want: want{state.Unknown, true}},
			{at: 1e6 + 1, do: up(1, 1e6+1), want: want{state.Alive, true}},
		},
		"dies and returns": {
			{at: 1, do: up(1, 1), want: want{state.Alive, true}},
			{at: 2, do: down(1), want: want{state.Dead, true}},
			{at: 4, want: want{state.Dead, true}},
			{at: 5.1, want: want{state.Dead, false}},
			{at: 6, do: up(1, 6), want: want{state.Alive, true}},
		},
		"join of the new life before leave of the old": {
			{at: 1, do: up(7, 1), want: want{state.Alive, true}},
			{at: 2, do: up(8, 2), want: want{state.Alive, true}},
			{at: 3, do: down(7), want: want{state.Alive, true}},
			{at: 3.5, do: up(7, 3.5), want: want{state.Alive, true}},
			{at: 4, do: down(8), want: want{state.Dead, true}},
			{at: 5, do: up(7, 5), want: want{state.Dead, true}},
		},
		"a stream is a sign of life": {
			{at: 1, do: up(1, 1), want: want{state.Alive, true}},
			{at: 2, do: func() { heard = at(2); k.leave(peer, 1) }, want: want{state.Alive, true}},
			{at: 4.9, want: want{state.Alive, true}},
			{at: 5.1, want: want{state.Dead, true}},
			{at: 9, want: want{state.Dead, false}},
			{at: 10, do: func() { heard = at(10) }, want: want{state.Alive, true}},
		},
		"silent member is suspect": {
			{at: 1, do: up(1, 1), want: want{state.Alive, true}},
			{at: 5, want: want{state.Suspect, true}},
			{at: 6, do: func() { k.ack(peer, 1, at(6)) }, want: want{state.Alive, true}},
		},
		"leaves by its own record": {
			{at: 1, do: up(1, 1), want: want{state.Alive, true}},
			{at: 2, left: true, want: want{state.Left, false}},
			{at: 3, want: want{state.Alive, true}},
		},
	}
	for name, steps := range tests {
		t.Run(name, func(t *testing.T) {
			k, heard = signing(newTracker(self, timings, start)), time.Time{}
			for _, s := range steps {
				if s.do != nil {
					s.do()
				}
				hs := map[state.NodeID]time.Time{}
				if !heard.IsZero() {
					hs[peer] = heard
				}
				live, next := k.compute(at(s.at), []state.NodeID{self, peer}, map[state.NodeID]bool{peer: s.left}, hs)
				if got := (want{live[peer].State, live[peer].Serving}); got != s.want {
					t.Errorf("at %.1f s: %v, want %v", s.at, got, s.want)
				}
				if l := live[self]; l.State != state.Alive || !l.Serving {
					t.Errorf("at %.1f s: this node itself is %+v", s.at, l)
				}
				if next <= 0 {
					t.Errorf("at %.1f s: look again in %s", s.at, next)
				}
			}
		})
	}
}

func TestMassDeathFreezesWithdrawals(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	tests := map[string]struct {
		nodes, lost int
		freeze      bool
	}{
		"three of five": {5, 3, true},
		"two of five":   {5, 2, false},
		"three of four": {4, 3, false},
		"half of ten":   {10, 5, false},
		"six of ten":    {10, 6, true},
		"all others":    {5, 4, true},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			n := ids(tt.nodes)
			k := signing(newTracker(n[0], timings, start))
			for _, id := range n[1:] {
				k.join(id, Member{Epoch: 1, Acked: start.Add(time.Hour)})
			}
			compute := func(s int) map[state.NodeID]state.Live {
				live, _ := k.compute(start.Add(time.Duration(s)*time.Second), n, nil, nil)
				return live
			}
			compute(1)
			for i := range tt.lost {
				k.leave(n[1+i], 1)
				compute(10 + i) // one after another, as detection goes
			}
			live := compute(30)
			if got := live[n[1]].Serving; got != tt.freeze {
				t.Fatalf("serving %v long after the hold, want %v", got, tt.freeze)
			}
			if live[n[1]].State != state.Dead {
				t.Errorf("state %s, want dead: a freeze hides nothing", live[n[1]].State)
			}
			if !tt.freeze {
				return
			}
			// Most come back: whoever does not is withdrawn after all.
			for i := 1; i < tt.lost; i++ {
				k.join(n[1+i], Member{Epoch: 1, Acked: start.Add(time.Hour)})
			}
			if live := compute(60); live[n[1]].Serving || !live[n[2]].Serving {
				t.Errorf("after the return: %+v %+v", live[n[1]], live[n[2]])
			}
		})
	}
	t.Run("ends by itself", func(t *testing.T) {
		n := ids(5)
		k := signing(newTracker(n[0], timings, start))
		for _, id := range n[1:] {
			k.join(id, Member{Epoch: 1})
		}
		k.compute(start, n, nil, nil)
		for _, id := range n[1:] {
			k.leave(id, 1)
		}
		k.compute(start.Add(time.Second), n, nil, nil)
		k.compute(start.Add(20*time.Minute), n, nil, nil)
		live, _ := k.compute(start.Add(20*time.Minute+time.Second), n, nil, nil)
		if live[n[1]].Serving {
			t.Error("a real outage is served for ever")
		}
	})
}
