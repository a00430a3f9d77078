package reconcile

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A daemon that is short of CPU needs its time slices for requests. Its checks and probes can wait, and must not all
// fall on one beat, which would take several slices in a row.

// starvedStretch is how many periods such work may wait longer.
const starvedStretch = 8

var starved atomic.Bool

// SetStarved says whether the process is short of CPU.
func SetStarved(is bool) { starved.Store(is) }

// Starved reports whether the process is short of CPU.
func Starved() bool { return starved.Load() }

// Respite returns a random time, below Resync, by which periodic checks wait longer. It is 0 unless the process is
// short of CPU.
func Respite(period time.Duration) time.Duration {
	if !Starved() {
		return 0
	}
	return rand.N(min(starvedStretch*period, Resync))
}

// UntilCheck is Until for a check that can wait while the process is short of CPU.
func UntilCheck(period time.Duration) time.Duration { return Until(period) + Respite(period) }
