package members

import (
	"context"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

const (
	// extentStep is how much this node's extent must grow before it is written again.
	extentStep = time.Hour
	// horizonStep is the smallest step by which the horizon is raised.
	horizonStep = time.Hour
)

// Collect does this node's part in collecting the tombstones of records that any node
// may write: it publishes the time up to which it has all records (its extent), and one
// node raises the horizon to the lowest extent. A node that has never been in sync does
// neither.
func (m *Members) Collect(ctx context.Context) error {
	if !m.IsSynced() {
		return nil
	}
	if err := m.Store.Tick(); err != nil {
		return err
	}
	sn := m.Store.Snapshot()
	if through := m.Gossip().Extent(); through.Time().Sub(sn.Horizon().Extent.Time()) >= extentStep {
		// On our own disk first: the published extent must not be above the saved one.
		if err := m.Store.Extend(through); err != nil {
			return err
		}
		if _, err := m.Store.Write(ctx, func(*state.Snapshot) ([]state.Op, error) {
			return []state.Op{state.Put(state.Owner, state.KindSynced, "self", state.Synced{Through: through})}, nil
		}); err != nil {
			return err
		}
	}
	sn = m.Store.Snapshot()
	if placement.Chosen(sn.View(), "horizon", nil) != m.Self {
		return nil
	}
	if err := m.Ensure(ctx, (*state.Snapshot).ExpireForgotten); err != nil {
		return err
	}
	to := sn.NextHorizon(time.Now(), m.TombstoneAge)
	if to.Time().Sub(sn.Horizon().Before.Time()) < horizonStep {
		return nil
	}
	c, err := m.Store.RaiseHorizon(to)
	if err == nil && c > 0 {
		m.Log.Debug("collected tombstones of shared records", "records", c, "before", to.Time())
	}
	return err
}

// RunReturn signs a new extent when this node has caught up with a horizon that was raised without it. If the others
// have dropped its records, they accept them again with it.
func (m *Members) RunReturn(ctx context.Context) error {
	return m.Keep(ctx, controller.Task{
		Name: "extent", Only: func(r *state.Record) bool { return r.ID.Kind == state.KindHorizon },
		Do: func(ctx context.Context) error { return m.Ensure(ctx, (*state.Snapshot).Renew) },
	})
}

// Run collects old tombstones.
func (m *Members) Run(ctx context.Context) error {
	if !m.Begin(ctx) {
		return nil
	}
	own := reconcile.Beat(time.Hour)
	shared := reconcile.Beat(10 * time.Minute)
	for {
		select {
		case <-own:
			own = reconcile.Beat(time.Hour)
			if c, err := m.Store.Collect(time.Now().Add(-m.TombstoneAge)); err != nil {
				m.Log.Warn("old tombstones not collected", "err", err)
			} else if c > 0 {
				m.Log.Debug("collected tombstones", "records", c)
			}
		case <-shared:
			shared = reconcile.Beat(10 * time.Minute)
			if err := m.Collect(ctx); err != nil && ctx.Err() == nil {
				m.Log.Warn("tombstones of shared records not collected", "err", err)
			}
		case <-ctx.Done():
			return nil
		}
	}
}
