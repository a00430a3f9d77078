package reconcile

import (
	"context"
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

// A starved process checks less often, but never stops, and applies changes and wanted passes at once.
func TestStarvedScheduleOnlyPutsOffTicks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		SetStarved(true)
		defer SetStarved(false)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		changed := make(chan struct{}, 1)
		passes := make(chan Why)
		go Schedule{Changed: changed, Matters: func() bool { return true }, Tick: Poll,
			Pass: func(ctx context.Context, why Why) (again time.Duration, _ error) {
				select {
				case passes <- why:
				case <-ctx.Done():
				}
				if why == Changed {
					return time.Millisecond, nil
				}
				return 0, nil
			}}.Run(ctx)
		next := func() time.Duration {
			began := time.Now()
			<-passes
			return time.Since(began)
		}
		next()
		next()
		for range 20 {
			if wait := next(); wait < firstRespite || wait >= Poll+Resync {
				t.Errorf("a tick after %s", wait)
			}
			time.Sleep(time.Second)
			Wake(changed)
			if change, wanted := next(), next(); change != 0 || wanted != time.Millisecond {
				t.Errorf("a change waits %s, and the pass that it asks for %s", change, wanted)
			}
		}
	})
}

func TestRespite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if due, got := Next(Poll), <-Check(Poll); !got.Equal(due) {
			t.Errorf("a check on time is %s late", got.Sub(due))
		}

		var r respite
		stalled := time.Now().Add(-LateTimer)
		if first, second := r.next(stalled, Poll), r.next(stalled, Poll); first < firstRespite || second != 0 {
			t.Errorf("after one stall, a check waits %s and %s", first, second)
		}

		SetStarved(true)
		defer SetStarved(false)
		for range 100 {
			due := Next(Resync)
			if late := (<-Check(Resync)).Sub(due); late <= firstRespite || late >= Resync {
				t.Errorf("a starved check is %s late", late)
			}
		}
	})
}
