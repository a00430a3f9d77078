package dhcp

import (
	"time"

	"nodenet/internal/state"
)

// A host without a hardware clock grants its first leases by a wrong time, and NTP steps the clock later. Clients count
// seconds, so their leases are unaffected. A lease therefore records when the host had booted by the clock that dated
// it, and moves with that time.

const (
	// leastStep is above what slewing and measurement change between two renewals.
	leastStep = time.Minute
	// settleTime is how long after a boot or a step no lease is ended: the clock may be wrong, or another node's
	// leases may not have moved yet.
	settleTime = 10 * time.Minute
)

// Boot is the host's present boot. The zero value makes leases ignore steps of the clock.
type Boot struct {
	ID     uint32
	Uptime func() time.Duration
}

// steps notices steps of the clock. It belongs to Sweep.
type steps struct {
	booted int64         // as last read
	last   time.Duration // the uptime at which that changed
}

// booted returns when the host booted, in Unix seconds by a reading of the clock; 0: not known.
func (t *LeaseTable) booted(now time.Time) int64 {
	if t.Boot.Uptime == nil {
		return 0
	}
	return now.Add(-t.Boot.Uptime()).Unix()
}

func isStep(seconds int64) bool { return max(seconds, -seconds) >= int64(leastStep/time.Second) }

// isSteady reports whether the clock has run without a step for settleTime.
func (t *LeaseTable) isSteady(now time.Time) bool {
	if t.Boot.Uptime == nil {
		return true
	}
	booted := t.booted(now)
	if t.steps.booted != 0 && isStep(booted-t.steps.booted) {
		t.steps.last = t.Boot.Uptime()
	}
	t.steps.booted = booted
	return t.Boot.Uptime()-t.steps.last >= settleTime
}

// redated returns a lease of this boot with the times of the stepped clock, or nil. A step back has to last first,
// because a lease that ends late does no harm.
func (t *LeaseTable) redated(v *state.LeaseValue, booted int64, steady bool) *state.LeaseValue {
	step := booted - v.Booted
	if booted == 0 || v.Boot != t.Boot.ID || v.Server != t.store.Self() || !isStep(step) {
		return nil
	}
	if step < 0 && !steady || step > 0 && v.Ended {
		return nil
	}
	next := *v
	next.Booted = booted
	next.Granted += step
	next.Expires += step
	if next.Expires6 != 0 {
		next.Expires6 += step
	}
	return &next
}
