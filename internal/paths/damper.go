package paths

import "time"

const (
	// MaxQuiet is the longest quiet period.
	MaxQuiet = 4 * time.Minute
	// RelapseTime is for how long after a quiet period the next fault is a relapse.
	RelapseTime = 5 * time.Minute
)

// Damper keeps traffic from returning to a path that fails again and again. After a fault, the path must be good for
// a quiet period, which each relapse doubles. The caller supplies the time, so a late daemon can stretch it.
type Damper struct {
	Base     time.Duration // the quiet period after a first fault
	Relapses uint8

	tripped bool
	good    time.Duration
}

// Trip takes in a new fault.
func (d *Damper) Trip() {
	if d.tripped && d.Period() < MaxQuiet {
		d.Relapses++
	}
	d.Prolong()
}

// Prolong takes in that a known fault still lasts.
func (d *Damper) Prolong() {
	d.tripped = true
	d.good = 0
}

// Recover takes in some more time without the fault.
func (d *Damper) Recover(elapsed time.Duration) {
	if !d.tripped {
		return
	}
	d.good += elapsed
	if d.good >= d.Period()+RelapseTime {
		*d = Damper{Base: d.Base}
	}
}

// Good returns the time since the fault was last seen.
func (d *Damper) Good() time.Duration { return d.good }

// Tripped reports whether the next fault would be a relapse.
func (d *Damper) Tripped() bool { return d.tripped }

// Period returns the present quiet period.
func (d *Damper) Period() time.Duration {
	const maxDoublings = 8 // a stored count must not overflow the shift
	return min(d.Base<<min(d.Relapses, maxDoublings), MaxQuiet)
}
