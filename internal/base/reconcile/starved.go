package reconcile

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A daemon that is short of CPU needs its time slices for requests. Its checks and probes can wait, and must not all
// fall on one beat, which would take several slices in a row.

const (
	// LateTimer is the delay of a timer from which the process may be starved.
	LateTimer = 100 * time.Millisecond
	// firstRespite is long enough to tell one stall from starvation.
	firstRespite = 2 * time.Second
	// starvedStretch is for how many periods a check waits longer then.
	starvedStretch = 8
)

var starved atomic.Bool

// SetStarved says whether the process is short of CPU.
func SetStarved(is bool) { starved.Store(is) }

// Starved reports whether the process is short of CPU.
func Starved() bool { return starved.Load() }

// respite puts one check off, at most twice and for less than Resync. The zero value has not yet done so.
type respite struct{ times int }

// next returns how much longer a check waits that was due at some time; 0: it runs now.
func (r *respite) next(due time.Time, period time.Duration) time.Duration {
	r.times++
	switch {
	case r.times == 1 && (Starved() || time.Since(due) >= LateTimer):
		return firstRespite + rand.N(firstRespite/2)
	case r.times == 2 && Starved():
		return 1 + rand.N(min(starvedStretch*period, Resync-2*firstRespite))
	}
	return 0
}

// Check is Beat for a check that can wait while the process is short of CPU.
func Check(period time.Duration) <-chan time.Time { return CheckAt(Next(period), period) }

// CheckAt is Check for a given beat.
func CheckAt(due time.Time, period time.Duration) <-chan time.Time {
	c := make(chan time.Time, 1)
	due = later(due, time.Now()) // work that has overrun its beat shows no starvation
	var r respite
	var fire func()
	fire = func() {
		if wait := r.next(due, period); wait > 0 {
			time.AfterFunc(wait, fire)
			return
		}
		c <- time.Now()
	}
	time.AfterFunc(time.Until(due), fire)
	return c
}
