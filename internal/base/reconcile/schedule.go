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
//
// Passes for changes and events have a budget. Once a stream of them has used it up, they wait, and one pass covers
// all that came in the meantime. Retries and the times that Pass asks for are never delayed, and ticks only while the
// process is starved.
type Schedule struct {
	// Pass does the work, and returns when it wants to be called again at the latest; 0: at the next tick.
	Pass func(context.Context, Why) (again time.Duration, err error)

	Changed <-chan struct{} // the desired state may have changed
	Matters func() bool     // reports whether it has; called after each signal of Changed
	Woken   <-chan struct{} // something outside changed
	// Gap is the least time before a pass for Woken, which also waits for a pending retry. 0: it never waits.
	Gap  time.Duration
	Tick time.Duration // a pass runs at each beat of this period; 0: none

	// Awaited reports whether a caller waits for the next pass, which is then outside the budget. Urgent reports
	// whether a delay would do harm: the pass may then use a second budget, the reserve. Hurry signals that either
	// result may have changed. All three may be nil.
	Awaited func() bool
	Urgent  func() bool
	Hurry   <-chan struct{}

	Retry  backoff.Policy
	Failed func(err error, retry time.Duration) // called after each failed pass; may be nil
}

// Run runs passes, one at a time, until ctx ends.
func (s Schedule) Run(ctx context.Context) {
	r := runner{Schedule: s, timer: time.NewTimer(0), due: time.Now(),
		budget: budget{credit: credit}, reserve: budget{credit: reserveCredit}}
	defer r.timer.Stop()
	for ctx.Err() == nil {
		at, why, payer := r.next()
		if at.IsZero() || time.Until(at) > 0 {
			r.wait(ctx, at)
		} else if why != Tick || !r.putOffTick(at) {
			r.pass(ctx, why, payer)
		}
	}
}

// runner is the state of a running Schedule.
type runner struct {
	Schedule
	timer           *time.Timer
	budget, reserve budget

	changed, woken bool          // since the last pass began
	retry          time.Duration // until the next try; 0: the last pass succeeded
	last           time.Time     // end of the last pass; zero: there was none
	tick           time.Time     // the next one; zero: none
	displaced      bool          // another pass ran when the tick was due
	respite        respite       // of tick
	asked          time.Time     // the time that the last pass asked for; zero: none
	due            time.Time     // of the next pass if nothing happens; zero: never
}

// next returns when the next pass begins (zero: never), why, and the budget that pays for it, if any.
func (r *runner) next() (at time.Time, why Why, payer *budget) {
	switch {
	case r.changed && r.Awaited != nil && r.Awaited():
		return r.last, Changed, nil
	case r.woken && r.Gap == 0:
		return r.last, Woken, nil
	case r.changed:
		payer = r.budgetOfChange()
		at, why = later(r.last, payer.next()), Changed
	case r.woken && r.retry == 0:
		at, why, payer = later(r.last.Add(r.Gap), r.budget.next()), Woken, &r.budget
	}
	switch {
	case !at.IsZero() && (r.due.IsZero() || at.Before(r.due)):
		return at, why, payer
	case r.retry > 0 || r.last.IsZero():
		return r.due, Changed, nil
	}
	return r.due, Tick, nil
}

// budgetOfChange returns the reserve only if it brings an urgent change forward.
func (r *runner) budgetOfChange() *budget {
	if r.budget.next().After(later(time.Now(), r.reserve.next())) && r.Urgent != nil && r.Urgent() {
		return &r.reserve
	}
	return &r.budget
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// wait returns at a time, unless that is zero, or after a signal that may bring the next pass forward.
func (r *runner) wait(ctx context.Context, until time.Time) {
	if until.IsZero() {
		r.timer.Stop()
	} else {
		r.timer.Reset(time.Until(until))
	}
	changed, woken := r.Changed, r.Woken
	var hurry <-chan struct{}
	if r.changed {
		changed, hurry = nil, r.Hurry
	}
	if r.woken {
		woken = nil
	}
	select {
	case <-ctx.Done():
	case <-r.timer.C:
	case <-hurry:
	case <-changed:
		r.changed = r.Matters()
	case <-woken:
		r.woken = true
	}
}

// pass runs one pass, which covers all signals so far, and plans the next.
func (r *runner) pass(ctx context.Context, why Why, payer *budget) {
	if take(r.Changed) && r.Matters() || r.changed {
		why = Changed
	}
	take(r.Woken)
	r.changed, r.woken = false, false
	began := time.Now()
	again, err := r.Pass(ctx, why)
	r.last = time.Now()
	if payer != nil {
		payer.spend(began, r.last)
	}
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		r.retry = r.Retry.Next(r.retry)
		again = r.retry
		if r.Failed != nil {
			r.Failed(err, r.retry)
		}
	default:
		r.retry = 0
	}
	r.planTick(why)
	r.asked = time.Time{}
	if again > 0 {
		r.asked = r.last.Add(again)
	}
	r.planPass()
}

// planPass sets the next pass to the tick or to the time that was asked for, whichever comes first.
func (r *runner) planPass() {
	r.due = r.tick
	if !r.asked.IsZero() && (r.due.IsZero() || r.asked.Before(r.due)) {
		r.due = r.asked
	}
}

// putOffTick reports whether the pass that is due is the tick, and has to wait because the process is short of CPU.
func (r *runner) putOffTick(due time.Time) bool {
	if !due.Equal(r.tick) {
		return false
	}
	wait := r.respite.next(later(due, r.last), r.Tick)
	if wait > 0 {
		r.tick = time.Now().Add(wait)
		r.planPass()
	}
	return wait > 0
}

// planTick sets the next tick after a pass. Other passes do not put it off, because they may verify less. If a change
// took its place, the tick follows at once, but only once: more changes may be waiting by then.
func (r *runner) planTick(why Why) {
	if r.Tick <= 0 || r.last.Before(r.tick) {
		return
	}
	r.displaced = why != Tick && !r.displaced && !r.tick.IsZero() && r.retry == 0
	if !r.displaced {
		r.tick = Next(r.Tick)
		r.respite = respite{}
	}
}

// take removes a waiting signal, and reports whether there was one.
func take(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Wake signals a channel of capacity 1, unless a signal waits there already.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
