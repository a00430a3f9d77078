package dnssettings

import (
	"context"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// RunPauses removes the pauses that are over, so that a clock which starts behind cannot revive them.
func (c *Settings) RunPauses(ctx context.Context) error {
	again := make(chan struct{}, 1)
	timer := time.AfterFunc(time.Hour, func() { reconcile.Wake(again) })
	timer.Stop()
	defer timer.Stop()
	over := func(sn *state.Snapshot) (ops []state.Op) {
		for _, p := range state.All[state.DNSPause](sn) {
			if p.Left(c.Now()) == 0 {
				ops = append(ops, endPause(p.Group))
			} else {
				timer.Reset(reconcile.Until(reconcile.Poll))
			}
		}
		return ops
	}
	return c.Keep(ctx, controller.Task{Name: "pauses of blocking", Wake: again,
		Do:   func(ctx context.Context) error { return c.Ensure(ctx, over) },
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindDNSPause },
	})
}
