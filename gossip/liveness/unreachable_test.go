package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
)

// A standby reports at second 1 that a node's kernel has been silent since half a second earlier.
func TestOutage(t *testing.T) {
	const never = -1
	for name, c := range map[string]struct {
		heardFrom, givenUp int // seconds
		want               []string
	}{
		"power cut": {heardFrom: never, givenUp: 5,
			want: []string{"0 alive", "1 suspect, last resort, stalled", "6 dead, last resort", "8 dead, withdrawn"}},
		"it returns": {heardFrom: 3, givenUp: never,
			want: []string{"0 alive", "1 suspect, last resort, stalled", "3 alive, unsteady", "16 alive"}},
		"it speaks on another LAN": {heardFrom: 1, givenUp: never, want: []string{"0 alive"}},
		"the membership never agrees": {heardFrom: never, givenUp: never,
			want: []string{"0 alive", "1 suspect, last resort, stalled", "31 alive"}},
	} {
		t.Run(name, func(t *testing.T) {
			start, n := time.Unix(1_700_000_000, 0), ids(2)
			k := signing(newTracker(n[0], timings, start))
			k.t.Keep = 2 * time.Minute
			k.join(n[1], Member{Epoch: 1})
			heard := map[state.NodeID]time.Time{n[1]: start}
			var got []string
			var running *silence
			last := ""
			for second := range 60 {
				now := start.Add(time.Duration(second) * time.Second)
				if c.heardFrom != never && second >= c.heardFrom {
					heard[n[1]] = now
				}
				if second == 1 {
					k.reportOutage(n[1], now.Add(-time.Second/2), heard[n[1]])
				}
				if second == c.givenUp {
					k.leave(n[1], 1)
				}
				if running != nil {
					k.probed(running, Kernel{}, now)
				}
				live, _ := k.compute(now, n, nil, heard)
				running = k.probesDue(now)[n[1]]
				l := live[n[1]]
				text := describe(l)
				if l.Stalled {
					text += ", stalled"
				}
				if l.Unsteady {
					text += ", unsteady"
				}
				if text != last {
					got = append(got, fmt.Sprint(second, " ", text))
				}
				last = text
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}
