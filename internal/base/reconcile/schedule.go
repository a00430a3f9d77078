package reconcile

import (
	"context"
	"time"

	"nodenet/internal/base/backoff"
)

// Why is the reason for a pass. Several reasons make one pass, and the first of
// this list counts.
type Why int

const (
	Changed Why = iota // there is a new desired state, or the last pass failed
	Woken              // something outside changed: see Loop.Wake
	Tick               // time to verify
)

// Schedule decides when a pass runs: at start, after a change or an event, at an interval, and again after a failure.
// It drives both Loop and the tasks of controllers. Pass and Retry are required.
type Schedule struct {
	// Pass does the work, and returns when it wants to be called again at the latest; 0: at the next tick.
	Pass func(context.Context, Why) (again time.Duration, err error)

	Changed <-chan struct{} // the desired state may have changed
	Matters func() bool     // reports whether it has; called after each signal of Changed
	Woken   <-chan struct{} // something outside changed
	// Gap is the least time before a pass for Woken, which also waits for a pending retry. 0: it never waits.
	Gap  time.Duration
	Tick time.Duration // longest time between passes; 0: no limit

	Retry  backoff.Policy
	Failed func(err error, retry time.Duration) // called after each failed pass; may be nil
}

// Run runs passes, one at a time, until ctx ends.
func (s Schedule) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var retry time.Duration // until the next try; 0: the last pass succeeded
	var last time.Time      // end of the last pass
	var verified time.Time  // end of the last one that was not for Woken
	due := Changed          // the reason of the pass that the timer begins
	for {
		why := due
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-s.Changed:
			if !s.Matters() {
				continue
			}
			why = Changed
		case <-s.Woken:
			if s.Gap > 0 && retry > 0 || verified.IsZero() {
				continue // the timer is near
			}
			if d := s.Gap - time.Since(last); d > 0 {
				timer.Reset(d)
				due = Woken
				continue
			}
			why = Woken
		}
		if why == Changed {
			select {
			case <-s.Woken: // this pass covers the event too
			default:
			}
		}
		again, err := s.Pass(ctx, why)
		last, due = time.Now(), Tick
		if why != Woken {
			verified = last
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			retry = s.Retry.Next(retry)
			again, due = retry, Changed
			if s.Failed != nil {
				s.Failed(err, retry)
			}
		default:
			retry = 0
		}
		// Frequent events do not put off the tick.
		if tick := s.Tick - last.Sub(verified); s.Tick > 0 && (again <= 0 || again > tick) {
			timer.Reset(tick)
		} else if again > 0 {
			timer.Reset(again)
		} else {
			timer.Stop()
		}
	}
}

// Wake signals a channel of capacity 1, unless a signal waits there already.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
