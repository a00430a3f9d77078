package tunnel

import (
	"slices"
	"time"
)

// A verdict moves traffic, so one bad burst never decides it:
//
//	good ── 3 outages within 30 s ───────────────────────► broken ─┐
//	  ▲  └─ 3 or more bursts that lose well over 10 % ───► lossy ──┤
//	  └───────────────── no bad burst for the quiet period ◄───────┘
const (
	// Evidence of loss is a cumulative sum (Page, 1954). Each probe takes 1 from it and each lost one adds lossWeight,
	// so it grows only while more than badLoss is lost.
	lossWeight       = int(1 / badLoss)
	evidencePerBurst = 30 // at most
	evidenceNeeded   = 80

	// Outages need not follow each other, so that a flapping link counts too.
	outagesNeeded = 3
	outageMemory  = 30 * time.Second
	// relayOutages are added on an encrypted path, which first gets the time to switch to a relay.
	relayOutages = 1
	// startTime is for how long a new path may stay silent: the other node may not have its end yet.
	startTime = 15 * time.Second

	// The quiet period doubles each time that a fault returns within relapseTime.
	minQuiet    = 15 * time.Second
	maxQuiet    = 4 * time.Minute
	relapseTime = 5 * time.Minute
	// goodToRecover is after how many good bursts in a row a faulty path no longer counts as failing.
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

// evidence is positive if more than badLoss was lost.
func (s sample) evidence() int { return lossWeight*(s.counted-s.answered) - s.counted }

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

	lastBad time.Time
	good    int // bursts since then
	quiet   time.Duration
	cleared time.Time // when the last fault ended
}

// failing reports whether the path is bad now, and not merely in its quiet period.
func (v *verdict) failing() bool { return v.fault != "" && v.good < goodToRecover }

// suspect reports whether a path without a fault has had an outage lately.
func (v *verdict) suspect() bool { return len(v.outages) > 0 }

// observe takes in a check, and reports whether another one should follow at once. stretch is the factor by which a
// large cluster spreads its checks.
func (v *verdict) observe(w *Way, o observation, stretch time.Duration, now time.Time) (again bool) {
	v.outages = slices.DeleteFunc(v.outages, func(t time.Time) bool { return now.Sub(t) > stretch*outageMemory })
	v.answered = v.answered || !o.silent()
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
	quiet := minQuiet
	if !v.cleared.IsZero() && now.Sub(v.cleared) < relapseTime {
		quiet = min(2*v.quiet, maxQuiet)
	}
	*v = verdict{fault: f, since: v.since, answered: v.answered, lastBad: now, quiet: quiet, cleared: v.cleared}
}

// recover ends the fault once the path has been good for the quiet period.
func (v *verdict) recover(o observation, now time.Time) {
	if o.outage || o.evidence() > 0 {
		v.lastBad = now
		v.good = 0
		return
	}
	v.good++
	if !v.failing() && now.Sub(v.lastBad) >= v.quiet {
		v.fault = ""
		v.cleared = now
	}
}
