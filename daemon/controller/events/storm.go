package events

import (
	"fmt"
	"time"

	"nodenet/api"
	"nodenet/spec/word"
)

// How many events a node records in each period.
const (
	period       = time.Minute
	maxChanges   = 600 // a script may add hundreds of services
	maxOfKind    = 100
	maxOfSubject = 20 // so that one flapping backend does not hide the other services
)

// storm counts the events of a period, and those that were left out. The zero value begins a period.
type storm struct {
	counts map[topic]int
	left   map[topic]leftOut
}

// topic is a kind of events or, with a subject, a part of it.
type topic struct{ kind, subject string }

type leftOut struct {
	n    int
	last api.Event
}

// admits reports whether an event is within the limits, and counts it.
func (s *storm) admits(e api.Event) bool {
	if s.counts == nil {
		s.counts, s.left = map[topic]int{}, map[topic]leftOut{}
	}
	kind, subject, limit := topic{kind: e.Kind}, topic{e.Kind, e.Subject}, maxOfKind
	if e.Kind == api.EventChange {
		subject, limit = kind, maxChanges
	}
	over := kind
	switch {
	case subject != kind && s.counts[subject] >= maxOfSubject:
		over = subject
	case s.counts[kind] < limit:
		if s.counts[kind]++; subject != kind {
			s.counts[subject]++
		}
		return true
	}
	s.left[over] = leftOut{s.left[over].n + 1, e}
	return false
}

// summarize ends a period. The last of the events that were left out is recorded, because it tells how things stand.
func (h *History) summarize() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.storm.left {
		l.last.Text = fmt.Sprintf("%s left out in a minute; the last: %s", word.Count(l.n, "event"), l.last.Text)
		l.last.Command = "" // it would be shown in place of the text
		h.stamp(l.last)
	}
	h.storm = storm{}
}
