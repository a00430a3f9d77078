package events

import (
	"cmp"
	"time"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
)

// workload follows the label allow-from of a workload, also to the container that replaces it.
func (l *lapses) workload(c state.Change[state.EndpointView], now time.Time) []access.Lapse {
	if c.New == nil {
		if hasAllowFrom(c.Old) {
			l.workloads.end(roleOf(c.Old), c.Old, now)
		}
		return nil
	}
	if c.New.Pending() {
		return nil
	}
	had := c.Old != nil && hasAllowFrom(c.Old)
	if len(l.workloads) > 0 && (c.Old == nil || c.Old.Pending()) {
		had = l.workloads.resume(roleOf(c.New), now) != nil
	}
	if !had || hasAllowFrom(c.New) {
		return nil
	}
	text := "workload " + c.New.Title() + ": no longer protected by the label " + state.LabelAllowFrom
	return []access.Lapse{{Lapse: api.Lapse{Name: c.New.Title(), Text: text}}}
}

func hasAllowFrom(e *state.EndpointView) bool {
	_, found := state.AllowFromIn(e.Labels)
	return found
}

// roleOf is the same for a container and its replacement.
func roleOf(e *state.EndpointView) string {
	return e.Namespace + "/" + e.Labels[state.LabelComposeProject] + "/" + cmp.Or(e.Labels[state.LabelComposeService], e.Name)
}
