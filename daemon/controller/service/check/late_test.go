package check

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// The daemon is frozen for 20 s during its first check. The times are virtual.
func TestFreezeDuringCheck(t *testing.T) {
	for name, c := range map[string]struct {
		probe        spec.Probe
		first, later error
		want         []string
	}{
		"its own timeout fails no backend": {probe: spec.Probe{Fall: 1}, first: context.DeadlineExceeded},
		"a failure in the meantime counts at once": {probe: spec.Probe{Fall: 3}, later: errors.New("refused"),
			want: []string{"refused"}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var failures []string
				var thawed atomic.Bool
				r := New(Options{Logger: slog.New(slog.DiscardHandler),
					Load: func(string) *state.Health { return &state.Health{OK: true} },
					Store: func(_ context.Context, _ string, h state.Health) error {
						if !h.OK {
							failures = append(failures, h.Why)
						}
						return nil
					},
					run: func(context.Context, Probe) error {
						if thawed.Swap(true) {
							return c.later
						}
						time.Sleep(20 * time.Second)
						return c.first
					}})
				c.probe.Type, c.probe.Interval, c.probe.Timeout = "tcp", spec.Duration(2*time.Second), spec.Duration(time.Second)
				r.Set(map[string]Assignment{"web": {Probe: Probe{Probe: c.probe}, Ready: true}})
				ctx, cancel := context.WithTimeout(t.Context(), 21*time.Second)
				defer cancel()
				if err := r.Run(ctx); err != nil || !slices.Equal(failures, c.want) {
					t.Errorf("failures %q (%v), want %q", failures, err, c.want)
				}
			})
		})
	}
}
