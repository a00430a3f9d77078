package reconcile

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

func TestIdleLoopsShareTheirWakeUps(t *testing.T) {
	Stagger()
	defer phase.Store(0)
	bubble.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		woken := map[int64]bool{}
		note := func() {
			mu.Lock()
			defer mu.Unlock()
			woken[time.Now().UnixNano()] = true
		}
		for _, period := range []time.Duration{Poll, 2 * Poll, Resync, time.Minute} {
			go Schedule{Tick: period, Pass: func(context.Context, Why) (time.Duration, error) {
				note()
				return 0, nil
			}}.Run(t.Context())
			go func() {
				for Sleep(t.Context(), period) {
					note()
				}
			}()
			time.Sleep(1234 * time.Millisecond)
		}
		mu.Lock()
		clear(woken)
		mu.Unlock()
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := int(time.Minute / Poll); len(woken) != want {
			t.Errorf("%d wake-ups in a minute, want %d", len(woken), want)
		}
	})
}

// A pass for a change applies the difference only, so it is no resync.
func TestChangesDoNotStarveTicks(t *testing.T) {
	for _, every := range []time.Duration{7 * time.Second, 1100 * time.Millisecond} {
		bubble.Test(t, func(t *testing.T) {
			var w world
			l := start(t, &w, Options[int]{})
			for rev := range uint64(100 * time.Second / every) {
				l.Set(rev+1, 7)
				time.Sleep(every)
			}
			synctest.Wait()
			ticks := 0
			for _, why := range w.passes {
				if why == Tick {
					ticks++
				}
			}
			if ticks != 3 {
				t.Errorf("a change every %s: %d ticks in 100 s, want 3: %v", every, ticks, w.passes)
			}
		})
	}
}
