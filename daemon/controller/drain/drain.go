// Package drain takes a node out of service for maintenance.
//
// A command only writes a record (state.Drain). Whatever chooses a node for a duty reads it from the view, and
// passes the node over. A shutdown sets state.Node.Shutdown instead, to the same effect.
// This package then asks all nodes what still depends on the drained one.
package drain

import (
	"context"
	"errors"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/spec"
)

// Options of Drains.
type Options struct {
	controller.Env
	Conns     Conns
	Announced func() []announce.AddressStatus
	// Relies reports whether this node needs another as its relay, and whether a third could take its place.
	Relies func(state.NodeID) (needs, spare bool)
	// Sockets lists the open TCP sockets of the calling thread's network namespace. A listener's peer has port 0.
	Sockets func(yield func(local, peer netip.AddrPort)) error
	// End resets the translated connections of this host for which gone returns true.
	End func(gone func(client netip.Addr, dst, backend netip.AddrPort) bool)
}

// Conns counts the open connections that this host has translated.
type Conns interface {
	// ConnsHere counts those through a service, and its web requests, by the key of the backend.
	ConnsHere(v *state.View, service string) (map[string]int, error)
	// EachTCP lists those of TCP.
	EachTCP(yield func(client netip.Addr, dst, backend netip.AddrPort)) error
}

// Drains are the drained nodes of the cluster. It is safe for concurrent use.
type Drains struct {
	Options
	mu    sync.Mutex
	calms map[state.NodeID]calm
	reset spec.Time // the deadline of this node's drain for which connections were reset last

	shutdown atomic.Int64 // see Shutdown
}

// New returns the drained nodes of the cluster.
func New(o Options) *Drains { return &Drains{Options: o, calms: map[state.NodeID]calm{}} }

// Set drains a node, or undoes that. Done twice it changes nothing but a deadline that is not over yet,
// and the version, which must win over earlier commands on other nodes.
func (d *Drains) Set(ctx context.Context, q api.DrainRequest) (*api.NodeDrain, error) {
	if q.Shutdown {
		return d.shutDown(ctx, q)
	}
	if q.Deadline < 0 || q.Deadline > 0 && q.Undo {
		return nil, api.Invalid("deadline %s: give a positive one, and none to undo a drain", q.Deadline)
	}
	err := d.Change(ctx, d.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		n, err := find(sn.View(), q.Node)
		switch {
		case err != nil:
			return nil, err
		case q.Undo:
			return append(d.undoShutdown(n), undo(n.ID)), nil
		}
		rec := state.Drain{By: d.Self, At: nextTime(sn.View(), d.Now())}
		if n.Drained() {
			rec = *n.Drain
		}
		if q.Deadline > 0 && !n.DrainEnded() { // rounded up to the next second
			rec.Until = spec.TimeOf(d.Now().Add(time.Duration(q.Deadline))) + 1
		}
		return []state.Op{state.Put(state.Cluster, state.KindDrain, string(n.ID), rec)}, nil
	})
	if err != nil {
		return nil, err
	}
	if n, err := find(d.Store.Snapshot().View(), q.Node); err == nil && q.Undo && n.Shutdown != 0 {
		return nil, api.Errorf(api.CodeNotReady, "%s has shut down: it returns to service when its daemon starts", n.Name)
	}
	return d.Show(ctx, url.Values{"node": {q.Node}})
}

// nextTime dates a new drain after all others, whatever their nodes' clocks said: their order decides who keeps a duty.
func nextTime(v *state.View, now time.Time) spec.Time {
	at := spec.TimeOf(now)
	for i := range v.Nodes {
		at = max(at, v.Nodes[i].DrainedSince()+1)
	}
	return at
}

func undo(id state.NodeID) state.Op { return state.Del(state.Cluster, state.KindDrain, string(id)) }

// Run enforces deadlines, and deletes the records of nodes that have left or are forgotten. Those would keep older
// nodes from joining.
func (d *Drains) Run(ctx context.Context) error {
	wake := make(chan struct{}, 1)
	tick := time.AfterFunc(deadlineTick, func() { reconcile.Wake(wake) })
	defer tick.Stop()
	return d.Keep(ctx, controller.Task{Name: "drained nodes", Wake: wake,
		Do: func(ctx context.Context) error {
			if v := d.Store.Snapshot().View(); awaitsDeadline(v.NodeByID(d.Self)) {
				tick.Reset(deadlineTick)
			} else {
				d.resetInbound(v)
			}
			return errors.Join(d.Ensure(ctx, d.overdue), d.Ensure(ctx, d.orphans))
		},
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindNode || r.ID.Kind == state.KindForgotten || r.ID.Kind == state.KindDrain
		}})
}

func (d *Drains) orphans(sn *state.Snapshot) (ops []state.Op) {
	for r := range state.All[state.Drain](sn) {
		id := state.NodeID(r.ID.Key)
		n, known := state.Lookup[state.Node](sn, state.SelfID(id))
		if (known && n.Left || sn.Gone().Node(id)) && placement.Chosen(sn.View(), r.ID.Key, nil) == d.Self {
			ops = append(ops, undo(id))
		}
	}
	return ops
}

// find returns the node with a name or the start of an ID; without either, this node.
func find(v *state.View, text string) (*state.NodeView, error) {
	var found []*state.NodeView
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if text == "" && n.Self || text != "" && n.Name == text || len(text) >= 6 && strings.HasPrefix(string(n.ID), text) {
			found = append(found, n)
		}
	}
	switch len(found) {
	case 0:
		return nil, api.Errorf(api.CodeNotFound, "no node %q: `nodectl peers` lists them", text)
	case 1:
		return found[0], nil
	}
	return nil, api.Invalid("%q matches the nodes %s and %s: give an ID", text, found[0].ID, found[1].ID)
}
