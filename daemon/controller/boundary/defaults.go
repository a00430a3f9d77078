package boundary

import (
	"context"

	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// RunDefaults records that the last node of the baseline has been upgraded: see state.TrustDefaults.
func (c *Boundary) RunDefaults(ctx context.Context) error {
	if !c.Begin(ctx) {
		return nil
	}
	select {
	case <-c.Peers.Synced(): // until then, an older member may be still to come
	case <-ctx.Done():
		return nil
	}
	if c.Store.Snapshot().Has(state.TrustDefaultsID) {
		return nil
	}
	return c.Keep(ctx, controller.Task{
		Name: "defaults of trust",
		Do:   func(ctx context.Context) error { return c.Ensure(ctx, c.defaultsOps) },
		Only: func(*state.Record) bool { return !c.Store.Snapshot().Has(state.TrustDefaultsID) },
	})
}

func (c *Boundary) defaultsOps(sn *state.Snapshot) []state.Op {
	able := func(n *state.NodeView) bool { return n.Self || n.Available() }
	if sn.Has(state.TrustDefaultsID) || sn.View().Trust.Mixed || placement.Chosen(sn.View(), "trust", able) != c.Self {
		return nil
	}
	// The first node of a new cluster writes its own record together with the rings.
	for range state.All[state.Range](sn) {
		return []state.Op{putDefaults(state.TrustDefaults{KeepEstablished: true})}
	}
	return nil
}

func putDefaults(d state.TrustDefaults) state.Op {
	return state.Put(state.Cluster, state.KindTrustDefaults, d.Key(), d)
}

// endEstablished goes with a command that withdraws trust. Its client would otherwise keep its connections, as one
// from before the upgrade does.
func endEstablished(v *state.View) []state.Op {
	if !v.Trust.KeepEstablished {
		return nil
	}
	return []state.Op{putDefaults(state.TrustDefaults{})}
}
