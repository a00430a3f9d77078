package check

import (
	"cmp"
	"reflect"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Assignment is one backend that this node checks, or whose slow start it counts.
type Assignment struct {
	Probe     // of Type "": none, the backend is always well
	SlowStart time.Duration
	Ready     bool      // apart from its check it can be used; SlowStart counts from then
	Created   time.Time // when it came to be
	// Always asks for a result even when it equals what holds without one.
	Always bool
}

// complete gives the fields that were left out their defaults.
func (a Assignment) complete() Assignment {
	a.Interval = cmp.Or(a.Interval, spec.Duration(spec.DefaultInterval))
	a.Timeout = cmp.Or(a.Timeout, min(spec.Duration(spec.DefaultTimeout), a.Interval))
	a.Rise, a.Fall = cmp.Or(a.Rise, spec.DefaultRise), cmp.Or(a.Fall, spec.DefaultFall)
	return a
}

// history makes results of single answers. It does no I/O and has no clock.
type history struct {
	assignment Assignment
	ok         bool
	why        string
	since      time.Time
	untried    bool // nothing is known of it yet: the first answer counts at once
	good, bad  int  // in a row
	start      time.Time
	kept       *state.Health // what is stored; nil: nothing
}

// begin takes up an assignment with the result that is stored, if any.
func begin(d Assignment, kept *state.Health, now time.Time) *history {
	h := &history{assignment: d.complete(), ok: true, kept: kept, untried: kept == nil, since: now}
	switch {
	case kept != nil:
		h.ok, h.why, h.since = kept.OK || d.Type == "", kept.Why, kept.Since.Go()
		if kept.Step > 0 {
			h.start = h.since // goes on where it was
		}
	case !d.Created.IsZero() && d.Created.Before(now):
		h.since = d.Created
	}
	if kept == nil && d.Ready && now.Sub(h.since) < d.SlowStart {
		h.start = h.since
	}
	return h
}

// update changes the assignment.
func (h *history) update(d Assignment, now time.Time) {
	was := h.assignment
	h.assignment = d.complete()
	if d.Ready && !was.Ready {
		h.start = now
		if h.ok {
			h.since = now
		}
	}
	if !reflect.DeepEqual(was.Probe, h.assignment.Probe) {
		h.good, h.bad = 0, 0
	}
	if h.assignment.Type == "" {
		h.ok, h.why = true, ""
	}
}

// note takes one answer. It reports whether the backend came or went.
func (h *history) note(err error, now time.Time) (changed bool) {
	if err == nil {
		h.good, h.bad = h.good+1, 0
	} else {
		h.good, h.bad = 0, h.bad+1
	}
	first := h.untried
	h.untried = false
	switch {
	case err == nil && !h.ok && h.good >= h.assignment.Rise:
		h.ok, h.why, h.since, h.start = true, "", now, now
		return true
	case err != nil && h.ok && (first || h.bad >= h.assignment.Fall):
		h.ok, h.why, h.since, h.start = false, err.Error(), now, time.Time{}
		return true
	}
	return false
}

// step is how far the slow start is, and when the next step comes; zero: it is
// over.
func (h *history) step(now time.Time) (step uint8, next time.Time) {
	each := h.assignment.SlowStart / state.Steps
	if h.start.IsZero() || each <= 0 || !h.ok {
		return 0, time.Time{}
	}
	k := 1 + max(0, now.Sub(h.start))/each
	if k >= state.Steps {
		return 0, time.Time{}
	}
	return uint8(k), h.start.Add(k * each)
}

// result is what is known now, and whether that has to be stored. Without a
// stored result a backend is well and has its whole share, unless its service
// starts backends slowly.
func (h *history) result(now time.Time) (state.Health, bool) {
	r := state.Health{OK: h.ok, Why: h.why, Since: spec.TimeOf(h.since)}
	r.Step, _ = h.step(now)
	if h.kept == nil {
		// With a slow start, no result means the first step: say that it is over.
		tried := !h.untried || h.assignment.Type == ""
		return r, !r.OK || h.assignment.SlowStart > 0 || h.assignment.Always && tried
	}
	return r, r.OK != h.kept.OK || r.Step != h.kept.Step
}
