package space

import (
	"context"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// evict shuts a node out and waits until it does not count as alive any more. It notes the kept protections in f.
func (sp *Space) evict(ctx context.Context, f *api.Forgotten) error {
	id, name := state.NodeID(f.ID), f.Node
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if sn.Has(state.EvictedID(id)) {
			return nil, nil
		}
		h, err := handOver(ctx, sn, id)
		if err != nil {
			return nil, err
		}
		f.Kept = h.kept
		return append(h.copies, state.Put(state.Cluster, state.KindEvicted, string(id),
			state.Evicted{By: sp.Self, At: spec.TimeOf(time.Now()), Name: name})), nil
	})
	if err != nil {
		return err
	}
	sp.Log.Warn("evicted a node", "node", name, "id", string(id))
	ctx, cancel := context.WithTimeout(ctx, forgetWait)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for sp.Store.Snapshot().Live()[id].State.Living() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return api.Errorf(api.CodeNotReady, "%s is evicted, but still counts as alive: run the command again", name)
		}
	}
	return nil
}

// ListEvicted returns the nodes that were shut out.
func (sp *Space) ListEvicted(context.Context) ([]api.Evicted, error) {
	sn := sp.Store.Snapshot()
	out := []api.Evicted{}
	for r, e := range state.All[state.Evicted](sn) {
		out = append(out, api.Evicted{Node: e.Name, ID: r.ID.Key, By: sn.View().NodeName(e.By), At: e.At})
	}
	return out, nil
}

// Readmit lets a node in again, by name or ID.
func (sp *Space) Readmit(ctx context.Context, node string) error {
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		var ops []state.Op
		for r, e := range state.All[state.Evicted](sn) {
			if e.Name == node || r.ID.Key == node {
				ops = append(ops, state.Del(state.Cluster, state.KindEvicted, r.ID.Key))
			}
		}
		switch len(ops) {
		case 0:
			return nil, api.Errorf(api.CodeNotFound, "no node %q was evicted: `nodectl node evicted` lists them", node)
		case 1:
			return ops, nil
		}
		return nil, api.Invalid("%d evicted nodes have the name %s: give an ID", len(ops), node)
	})
	return err
}
