package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
)

func describe(l state.Live) string {
	switch {
	case !l.Serving:
		return l.State.String() + ", withdrawn"
	case l.LastResort:
		return l.State.String() + ", last resort"
	case l.Stalled:
		return "stalled"
	}
	return l.State.String()
}

// The membership gives a node up at second 0. Each probe of its kernel takes a second.
func TestSilentNode(t *testing.T) {
	frozen, crashed, off := Kernel{Listens: true, Forwards: true}, Kernel{Forwards: true}, Kernel{}
	for name, c := range map[string]struct {
		first, later Kernel // before and from second 30
		slack        time.Duration
		want         []string
	}{
		"power cut":               {first: off, later: off, want: []string{"0 stalled", "1 dead", "3 dead, withdrawn"}},
		"a probe revives nothing": {first: off, later: frozen, want: []string{"0 stalled", "1 dead", "3 dead, withdrawn"}},
		"frozen for good":         {first: frozen, later: frozen, want: []string{"0 stalled", "120 dead", "123 dead, withdrawn"}},
		"frozen, then power cut":  {first: frozen, later: off, want: []string{"0 stalled", "31 dead", "34 dead, withdrawn"}},
		"crashed": {first: crashed, later: crashed,
			want: []string{"0 stalled", "1 dead", "3 dead, last resort", "120 dead, withdrawn"}},
		"frozen without a data path": {first: Kernel{Listens: true}, later: off,
			want: []string{"0 stalled", "3 suspect, withdrawn", "31 dead, withdrawn"}},
		"a late node waits for a frozen one": {first: frozen, later: frozen, slack: 10 * time.Second,
			want: []string{"0 alive", "10 stalled", "270 dead", "273 dead, withdrawn"}},
		"a late node notices a power cut": {first: off, later: off, slack: 10 * time.Second,
			want: []string{"0 alive", "1 dead", "3 dead, withdrawn"}},
	} {
		t.Run(name, func(t *testing.T) {
			start, n := time.Unix(1_700_000_000, 0), ids(2)
			k := signing(newTracker(n[0], timings, start))
			k.t.Keep, k.slack = 2*time.Minute, c.slack
			k.join(n[1], Member{Epoch: 1})
			k.compute(start, n, nil, nil)
			k.leave(n[1], 1)
			var got []string
			var running *silence
			last, kernel := "", c.first
			for second := range 300 {
				now := start.Add(time.Duration(second) * time.Second)
				if second == 30 {
					kernel = c.later
				}
				if running != nil {
					k.probed(running, kernel, now)
				}
				if live, _ := k.compute(now, n, nil, nil); describe(live[n[1]]) != last {
					last = describe(live[n[1]])
					got = append(got, fmt.Sprint(second, " ", last))
				}
				running = k.probesDue(now)[n[1]]
				if running != nil && second > 270 {
					t.Fatalf("still probed at second %d", second)
				}
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

// Repeated stalls keep floating IPs away from a node, but not requests.
func TestStallsAreDamped(t *testing.T) {
	now, n := time.Unix(1_700_000_000, 0), ids(2)
	k := signing(newTracker(n[0], timings, now))
	k.t.Keep = 2 * time.Minute
	step := func(d time.Duration) state.Live {
		now = now.Add(d)
		live, _ := k.compute(now, n, nil, nil)
		return live[n[1]]
	}
	for stalls := range 4 {
		k.leave(n[1], 1)
		step(time.Second)
		k.join(n[1], Member{Epoch: 1})
		if l := step(time.Second); l.Unsteady != (stalls == 3) || l.Flapping || !l.Serving {
			t.Errorf("after %d stalls: %+v", stalls, l)
		}
	}
	if l := step(2 * time.Minute); l.Unsteady {
		t.Errorf("two minutes later: %+v", l)
	}
}
