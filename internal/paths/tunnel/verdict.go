package tunnel

import (
	"slices"
	"time"

	"nodenet/internal/paths"
)

// A verdict moves traffic, so one bad burst never decides it:
//
//	good ── 3 outages within 30 s ───────────────────────► broken ─┐
//	  ▲  └─ 3 or more bursts that lose well over 10 % ───► lossy ──┤
//	  └───────────────── no bad burst for the quiet period ◄───────┘
const (
	// Evidence of loss is a cumulative sum (Page, 1954) of paths.Sample.Excess.
	evidencePerBurst = 30 // at most
	evidenceNeeded   = 80

	// Outages need not follow each other, so that a flapping link counts too.
	outagesNeeded = 3
	outageMemory  = 30 * time.Second
	// relayOutages are added on an encrypted path, which first gets the time to switch to a relay.
	relayOutages = 1
	// startTime is for how long a new path may stay silent: the other node may not have its end yet.
	startTime = 15 * time.Second

	// minQuiet is the quiet period after a first fault.
	minQuiet = 15 * time.Second
	// goodToRecover is after how many good bursts in a row a lossy path no longer counts as failing.
	goodToRecover = 2
)

// fault is what is wrong with a path, as an adjective; empty: nothing.
type fault string

const (
	broken fault = "broken"
	lossy  fault = "lossy"
)

// sample is the result of one burst of probes.
type sample struct {
	sent, answered int
	// counted are the probes up to the last one that was answered. Responses come in order, so a late daemon at either
	// end cuts off the end of a burst, while a lossy path leaves gaps.
	counted int
}

// sampleOf takes for each probe, in the order of sending, whether it was answered.
func sampleOf(answered []bool) sample {
	s := sample{sent: len(answered)}
	for i, ok := range answered {
		if ok {
			s.answered++
			s.counted = i + 1
		}
	}
	return s
}

func (s sample) silent() bool { return s.answered == 0 }

// evidence is positive if the burst was lossy.
func (s sample) evidence() int { return paths.Sample{Sent: s.counted, Responses: s.answered}.Excess() }

// observation is what one check of a path found. A silent sample without an outage says nothing about the path.
type observation struct {
	sample
	outage  bool // nothing arrives, and the other node's daemon is not the cause
	retried bool // a silent burst came before the sample
}

// verdict is what the checks of one path add up to.
type verdict struct {
	fault fault

	since    time.Time // when the path was new, or its node returned
	answered bool      // since then
	evidence int
	outages  []time.Time
	excuses  int // checks in a row that were silent without an outage

	lost time.Time // when a burst last had a gap

	convicted time.Time
	compared  bool // the other node has said whether it shares the fault
	shared    bool
	good      int // bursts since the last bad one
	damper    paths.Damper
	damped    time.Time // up to which the damper has been told
	cleared   time.Time // when the last fault ended
}

// failing reports whether the path is bad now, and not merely in its quiet period.
func (v *verdict) failing() bool {
	return v.fault == broken && v.good == 0 || v.fault == lossy && v.good < goodToRecover
}

// suspect reports whether a path without a fault has had an outage lately.
func (v *verdict) suspect() bool { return len(v.outages) > 0 }

// observe takes in a check, and reports whether another one should follow at once. stretch is the factor by which a
// large cluster spreads its checks.
func (v *verdict) observe(w *Way, o observation, stretch time.Duration, now time.Time) (again bool) {
	v.outages = slices.DeleteFunc(v.outages, func(t time.Time) bool { return now.Sub(t) > stretch*outageMemory })
	v.answered = v.answered || !o.silent()
	if o.answered < o.counted {
		v.lost = now
	}
	switch {
	case v.fault != "":
		v.recover(o, now)
		return false
	case o.outage && (v.answered || now.Sub(v.since) >= startTime):
		v.excuses = 0
		v.outages = append(v.outages, now)
		needed := outagesNeeded
		if w.Encrypted {
			needed += relayOutages
		}
		if len(v.outages) >= needed {
			v.convict(broken, now)
		}
		return v.fault == ""
	case o.silent():
		v.excuses++
		v.evidence = 0
		return false
	}
	v.excuses = 0
	v.evidence = max(0, v.evidence+min(o.evidence(), evidencePerBurst))
	if v.evidence >= evidenceNeeded {
		v.convict(lossy, now)
		return false
	}
	// A short burst cannot tell a rare loss from a frequent one.
	missed := o.retried || o.answered < o.sent
	return v.evidence > 0 || missed && o.sent < longBurst
}

func (v *verdict) convict(f fault, now time.Time) {
	v.damper.Base = minQuiet
	v.damper.Recover(now.Sub(v.damped))
	v.damper.Trip()
	*v = verdict{fault: f, since: v.since, answered: v.answered, lost: v.lost, cleared: v.cleared,
		convicted: now, damper: v.damper, damped: now}
}

// recover ends the fault once the path has been good for the quiet period.
func (v *verdict) recover(o observation, now time.Time) {
	v.damper.Recover(now.Sub(v.damped))
	v.damped = now
	if o.outage && v.fault == lossy && v.shared { // the others' loss does not explain that
		v.fault = broken
	}
	if o.outage || o.evidence() > 0 {
		v.damper.Prolong()
		v.good = 0
		return
	}
	v.good++
	if !v.failing() && v.damper.Good() >= v.damper.Period() {
		v.fault = ""
		v.cleared = now
	}
}
