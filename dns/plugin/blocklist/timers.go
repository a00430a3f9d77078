package blocklist

import (
	"maps"
	"slices"
	"time"

	"nodenet/internal/state"
)

// timers is the part of the settings that depends on the time of day. It is read again every few seconds, so a step of
// the clock has its effect soon.
type timers struct {
	resting []string             // the groups that are outside their schedule
	pauses  map[string]time.Time // the ends of those in force, by group, on the monotonic clock
}

// readTimers compares schedules with the host's clock, which the user sees, and pauses with that of the cluster,
// which has dated them.
func (l *Lists) readTimers(s *state.DNS) (t timers) {
	for i := range s.Groups {
		g := &s.Groups[i]
		if len(g.Schedule) == 0 {
			continue
		}
		if l.zones[g.TimeZone] == nil {
			l.zones[g.TimeZone], _ = g.Location() // the command has checked it
		}
		if !g.AppliesAt(l.opt.HostTime().In(l.zones[g.TimeZone])) {
			t.resting = append(t.resting, g.Name)
		}
	}
	for _, p := range s.Pauses {
		left := p.Left(l.opt.ClusterTime())
		if left == 0 {
			continue
		}
		if t.pauses == nil {
			t.pauses = map[string]time.Time{}
		}
		t.pauses[p.Group] = time.Now().Add(left)
	}
	return t
}

func (t timers) equal(o timers) bool {
	near := func(a, b time.Time) bool { return a.Sub(b).Abs() < time.Second }
	return slices.Equal(t.resting, o.resting) && maps.EqualFunc(t.pauses, o.pauses, near)
}
