package floating

import "nodenet/internal/state"

// Times in rounds.
const (
	fadingRounds   = 5   // above the time by which two nodes differ in noticing the end of a fault
	quietRounds    = 30  // from the end of a fault until the address returns
	expiringRounds = 10  // above the time by which their quiet periods differ
	relapseRounds  = 300 // from the end of a fault, within which the next one is a relapse
	maxRelapses    = 3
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
	worse     int  // rounds in a row in which another candidate was better
	quiet     int  // rounds since the check last failed with a penalty
	penalized bool // within relapseRounds
}

// resume continues with a check of the stored record.
func resume(c state.FitnessCheck) *verdict {
	v := &verdict{FitnessCheck: c, penalized: c.Penalty > state.PenaltyNone}
	switch c.Penalty {
	case state.PenaltyQuiet:
		v.quiet = fadingRounds
	case state.PenaltyExpiring:
		v.quiet = v.quietPeriod()
	}
	return v
}

func (v *verdict) quietPeriod() int { return quietRounds << min(v.Relapses, maxRelapses) }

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
	case v.penalized:
		v.decay()
	}
}

func (v *verdict) confirm() {
	if v.penalized && v.Penalty < state.PenaltyFading {
		v.Relapses = min(v.Relapses+1, maxRelapses)
	}
	v.Penalty = state.PenaltyConfirmed
	v.penalized = true
	v.quiet = 0
}

func (v *verdict) decay() {
	v.quiet++
	switch {
	case v.quiet <= fadingRounds:
		v.Penalty = state.PenaltyFading
	case v.quiet <= v.quietPeriod():
		v.Penalty = state.PenaltyQuiet
	case v.quiet <= v.quietPeriod()+expiringRounds:
		v.Penalty = state.PenaltyExpiring
	default:
		v.Penalty = state.PenaltyNone
	}
	if v.quiet > relapseRounds {
		v.penalized = false
		v.Relapses = 0
	}
}

// published returns the check for the record. Relapses matter only with a penalty, and each change costs a write.
func (v *verdict) published() state.FitnessCheck {
	c := v.FitnessCheck
	if c.Penalty == state.PenaltyNone {
		c.Relapses = 0
	}
	return c
}
