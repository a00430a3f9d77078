package reconcile

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/test/harness/bubble"
)

// A schedule without Gap and Tick, as controllers use it, runs a pass for each event at once and is otherwise idle.
func TestScheduleWithoutGapAndTick(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const s = time.Second
		changed, woken := make(chan struct{}), make(chan struct{})
		began := time.Now()
		var passes, retries []time.Duration
		go Schedule{
			Changed: changed, Woken: woken, Retry: backoff.Policy{First: 2 * s, Most: 5 * s},
			Matters: func() bool { return time.Since(began) > time.Hour },
			Failed:  func(_ error, retry time.Duration) { retries = append(retries, retry) },
			Pass: func(context.Context, Why) (time.Duration, error) {
				if passes = append(passes, time.Since(began)); len(passes) <= 3 {
					return 0, errors.New("disk full")
				}
				return 0, nil
			},
		}.Run(t.Context())
		time.Sleep(s)
		woken <- struct{}{}
		for range 2 { // only the second change matters
			time.Sleep(40 * time.Minute)
			changed <- struct{}{}
		}
		synctest.Wait()
		if want := []time.Duration{0, s, 5 * s, 10 * s, 80*time.Minute + s}; !slices.Equal(passes, want) {
			t.Errorf("passes at %v, want %v", passes, want)
		}
		if want := []time.Duration{2 * s, 4 * s, 5 * s}; !slices.Equal(retries, want) {
			t.Errorf("retries in %v, want %v", retries, want)
		}
	})
}
