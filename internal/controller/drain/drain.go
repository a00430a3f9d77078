// Package drain takes a node out of service for maintenance.
//
// A command only writes a record (state.Drain). Whatever chooses a node for a duty reads it from the view, and
// passes the node over.
package drain

import (
	"context"
	"net/url"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options of Drains.
type Options struct {
	controller.Env
}

// Drains are the drained nodes of the cluster. It is safe for concurrent use.
type Drains struct{ Options }

// New returns the drained nodes of the cluster.
func New(o Options) *Drains { return &Drains{o} }

// Set drains a node, or undoes that. Done twice it changes nothing.
func (d *Drains) Set(ctx context.Context, q api.DrainRequest) (*api.NodeDrain, error) {
	err := d.Change(ctx, d.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		n, err := find(sn.View(), q.Node)
		switch {
		case err != nil || n.Drained() != q.Undo:
			return nil, err
		case q.Undo:
			return []state.Op{state.Del(state.Cluster, state.KindDrain, string(n.ID))}, nil
		}
		rec := state.Drain{By: d.Self, At: spec.TimeOf(d.Now())}
		return []state.Op{state.Put(state.Cluster, state.KindDrain, string(n.ID), rec)}, nil
	})
	if err != nil {
		return nil, err
	}
	return d.Show(ctx, url.Values{"node": {q.Node}})
}

// Show tells how far a drain, or its end, has come.
func (d *Drains) Show(_ context.Context, q url.Values) (*api.NodeDrain, error) {
	v := d.Store.Snapshot().View()
	n, err := find(v, q.Get("node"))
	if err != nil {
		return nil, err
	}
	out := &api.NodeDrain{Node: n.Name, ID: string(n.ID), State: n.State.String(), Drained: n.DrainedSince()}
	if n.Drained() {
		out.By = v.NodeName(n.Drain.By)
	}
	out.Done = d.Applied() >= v.Rev
	return out, nil
}

// find returns the node with a name or an ID; without one, this node.
func find(v *state.View, name string) (*state.NodeView, error) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; name == "" && n.Self || n.Name == name || string(n.ID) == name {
			return n, nil
		}
	}
	return nil, api.Errorf(api.CodeNotFound, "no node %s: `nodectl peers` lists them", name)
}
