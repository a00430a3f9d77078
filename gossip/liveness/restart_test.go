package liveness

import (
	"testing"
	"time"

	"nodenet/internal/state"
)

// A freeze is not stored. The nodes that it covers are not saved as dead, so a restart does not withdraw them.
func TestRestartDuringAFreeze(t *testing.T) {
	start, n := time.Unix(1_700_000_000, 0), ids(5)
	k := signing(newTracker(n[0], timings, start))
	for _, id := range n[1:] {
		k.join(id, Member{Epoch: 1})
	}
	k.compute(start, n, nil, nil)
	for _, id := range n[1:] {
		k.leave(id, 1)
	}
	k.compute(start.Add(time.Second), n, nil, nil)
	now := start.Add(time.Minute)
	k.compute(now, n, nil, nil)
	if k.freeze == nil {
		t.Fatal("no freeze")
	}
	restarted := signing(newTracker(n[0], timings, now))
	restarted.told = k.absent(now)
	live, _ := restarted.compute(now.Add(time.Minute), n, nil, nil)
	for _, id := range n[1:] {
		if !live[id].Serving {
			t.Errorf("after the restart: %+v, want it serving", live[id])
		}
	}
}

// A saved death holds wherever the clock stands at the next start, and ends with the node's first frame.
func TestSavedDeathWithAMovedClock(t *testing.T) {
	died, n := time.Unix(1_700_000_000, 0), ids(2)
	for _, moved := range []time.Duration{-365 * 24 * time.Hour, time.Second, 365 * 24 * time.Hour} {
		now := died.Add(moved)
		k := signing(newTracker(n[0], timings, now))
		k.told[n[1]] = died
		live, _ := k.compute(now, n, nil, nil)
		if l := live[n[1]]; l.State != state.Dead || l.Serving || !l.Since.Equal(died) {
			t.Errorf("clock moved by %s: %+v, want it dead since %s", moved, l, died)
		}
		live, _ = k.compute(now, n, nil, map[state.NodeID]time.Time{n[1]: now})
		if l := live[n[1]]; l.State != state.Alive || !l.Serving {
			t.Errorf("clock moved by %s, after a frame: %+v, want it alive", moved, l)
		}
	}
}
