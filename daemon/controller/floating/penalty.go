package floating

import (
	"time"

	"nodenet/internal/paths"
	"nodenet/internal/state"
)

// Each round counts as checkEvery.
const (
	fadingTime   = 5 * time.Second  // above the time by which two nodes differ in noticing the end of a fault
	quietTime    = 30 * time.Second // from the end of a fault until the address returns
	expiringTime = 10 * time.Second // above the time by which their quiet periods differ
)

// observation is the outcome of one check in one round.
type observation struct {
	state.FitnessCheck // without Penalty and Relapses
	// better is set if another candidate does not have the fault.
	better bool
	// confirmAfter is for how many rounds it must be better. That is the time in which it would notice a shared fault.
	confirmAfter int
}

// verdict turns the observations of one check into its penalty.
type verdict struct {
	state.FitnessCheck
	worse  int // rounds in a row in which another candidate was better
	damper paths.Damper
}

// resume continues with a check of the stored record, or begins with one that has no penalty.
func resume(c state.FitnessCheck) *verdict {
	v := &verdict{FitnessCheck: c, damper: paths.Damper{Base: quietTime, Relapses: c.Relapses}}
	if c.Penalty > state.PenaltyNone {
		v.damper.Prolong()
	}
	switch c.Penalty {
	case state.PenaltyQuiet:
		v.damper.Recover(fadingTime)
	case state.PenaltyExpiring:
		v.damper.Recover(v.damper.Period())
	}
	return v
}

// step takes the observation of one round. While a daemon is starting, no penalty falls.
func (v *verdict) step(o observation, starting bool) {
	v.Result = o.Result
	v.Uplink = o.Uplink
	fails := o.Result == state.CheckFails
	v.worse++
	if !fails || !o.better {
		v.worse = 0
	}
	switch {
	case v.worse > o.confirmAfter:
		v.confirm()
	case fails && v.Penalty >= state.PenaltyQuiet, starting:
		// A fault that all share by now must not bring the address back.
	case v.damper.Tripped():
		v.decay()
	}
}

func (v *verdict) confirm() {
	if v.Penalty < state.PenaltyFading {
		v.damper.Trip()
	} else {
		v.damper.Prolong()
	}
	v.Penalty = state.PenaltyConfirmed
}

func (v *verdict) decay() {
	v.damper.Recover(checkEvery)
	switch good := v.damper.Good(); {
	case !v.damper.Tripped() || good > v.damper.Period()+expiringTime:
		v.Penalty = state.PenaltyNone
	case good > v.damper.Period():
		v.Penalty = state.PenaltyExpiring
	case good > fadingTime:
		v.Penalty = state.PenaltyQuiet
	default:
		v.Penalty = state.PenaltyFading
	}
}

// published returns the check for the record. Relapses matter only with a penalty, and each change costs a write.
func (v *verdict) published() state.FitnessCheck {
	c := v.FitnessCheck
	c.Relapses = v.damper.Relapses
	if c.Penalty == state.PenaltyNone {
		c.Relapses = 0
	}
	return c
}
