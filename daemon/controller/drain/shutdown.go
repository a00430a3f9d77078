package drain

import (
	"context"
	"net/url"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// The drain of a shutdown is a field of the node's own record, not a state.Drain. Every start of the daemon rewrites
// that record, so the drain ends even after a downgrade or a loss of state, and an operator's drain is left alone.

// Shutdown returns the value of state.Node.Shutdown for this run of the daemon.
func (d *Drains) Shutdown() spec.Time { return spec.Time(d.shutdown.Load()) }

// shutDown drains this node until its daemon starts again. A node without a live peer has nothing to wait for.
func (d *Drains) shutDown(ctx context.Context, q api.DrainRequest) (*api.NodeDrain, error) {
	if q != (api.DrainRequest{Shutdown: true}) {
		return nil, api.Invalid("shutdown drains the node that is asked: give no node, undo or deadline")
	}
	if err := d.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	v := d.Store.Snapshot().View()
	self, err := find(v, "")
	if err != nil {
		return nil, err
	}
	switch {
	case !slices.ContainsFunc(v.Nodes, isLivePeer):
		return &api.NodeDrain{Node: self.Name, ID: string(self.ID), State: self.State.String(),
			Drained: self.DrainedSince(), Done: true}, nil
	case self.Drained():
		return d.Show(ctx, url.Values{})
	}
	d.shutdown.Store(int64(nextTime(v, d.Now())))
	// Ensure also works with a full disk.
	err = d.Ensure(ctx, func(sn *state.Snapshot) []state.Op { return d.declareShutdown(sn.View().NodeByID(d.Self)) })
	if err != nil {
		return nil, err
	}
	return d.Show(ctx, url.Values{})
}

// undoShutdown ends the drain of a shutdown. Only the node itself can.
func (d *Drains) undoShutdown(n *state.NodeView) []state.Op {
	if !n.Self {
		return nil
	}
	d.shutdown.Store(0)
	return d.declareShutdown(n)
}

func (d *Drains) declareShutdown(self *state.NodeView) []state.Op {
	if self == nil || self.Left || self.Shutdown == d.Shutdown() {
		return nil
	}
	now := self.Node
	now.Shutdown = d.Shutdown()
	return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
}

func isLivePeer(n state.NodeView) bool { return !n.Self && n.State.Living() }
