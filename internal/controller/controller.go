// Package controller has what every controller of a node is given.
//
// A controller carries out what commands, labels and runtimes ask for, or keeps
// some records true. It owns its state and works on the replicated tables; it
// has no reference to the daemon or to another controller. What it needs beside
// Env are small interfaces and functions in its own Options.
//
//	type Options struct {
//		controller.Env
//		Links Links // its own interface to the overlay
//	}
package controller

import (
	"context"
	"log/slog"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/base/supervise"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Env is what all controllers of a node share. All fields are set before the
// first controller is made and do not change, except Config's by tests.
type Env struct {
	Self     state.NodeID
	Store    *state.Store
	Config   *config.Config // as read at start
	Log      *slog.Logger
	Peers    Peers
	Part     *supervise.Part  // calls to other nodes run under it; nil: a panic ends the process
	RingID   func() string    // the address space that this node allocates from; empty until a peer named it
	Now      func() time.Time // see Clock
	Declared chan struct{}    // closed once this node's own records are written
	Applied  func() uint64    // the revision that overlay, balancer and DNS all hold
	// Wait returns once they hold a revision, or with ctx's error.
	Wait func(ctx context.Context, rev uint64) error
}

// WaitDeclared waits until the node's own records are written.
func (e *Env) WaitDeclared(ctx context.Context) error {
	select {
	case <-e.Declared:
		return nil
	case <-time.After(10 * time.Second):
		return api.Errorf(api.CodeNotReady, "the node is starting and not yet in sync with its cluster: see `nodectl status`")
	case <-ctx.Done():
		return ctx.Err()
	}
}

// IsDeclared reports whether the node's own records are written.
func (e *Env) IsDeclared() bool { return closed(e.Declared) }

// Begin is how the loop of a controller starts: it waits until the node's own
// records are written. False: ctx ended first.
func (e *Env) Begin(ctx context.Context) bool {
	select {
	case <-e.Declared:
		return true
	case <-ctx.Done():
		return false
	}
}

// Writer changes the tables. It is the store itself or, for what needs address
// space, something that asks other nodes for more when this node has none left.
type Writer interface {
	Write(context.Context, func(*state.Snapshot) ([]state.Op, error)) (uint64, error)
}

// Change carries out a command: it waits until the node is ready, writes, and
// returns once what was written can be used on this node. Its ops have state.Op.Intent, and pass Guard.
func (e *Env) Change(ctx context.Context, w Writer, ops func(*state.Snapshot) ([]state.Op, error)) error {
	return e.ChangeJudged(ctx, w, func(sn *state.Snapshot) ([]state.Op, error) {
		list, err := ops(sn)
		if err != nil {
			return nil, err
		}
		return list, e.Guard(ctx, sn, list)
	})
}

// ChangeJudged is Change for ops whose function calls Refusal itself.
func (e *Env) ChangeJudged(ctx context.Context, w Writer, ops func(*state.Snapshot) ([]state.Op, error)) error {
	if err := e.WaitDeclared(ctx); err != nil {
		return err
	}
	rev, err := w.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		list, err := ops(sn)
		for i := range list {
			list[i].Intent = true
		}
		return list, err
	})
	if err != nil {
		return err
	}
	e.Settle(ctx, rev)
	return nil
}

// ForEach returns the step of a state.Draft or a Write that has the ops of each item of a list.
func ForEach[T any](list []T, ops func(*state.Snapshot, *T) ([]state.Op, error)) func(*state.Snapshot) ([]state.Op, error) {
	return func(sn *state.Snapshot) (all []state.Op, _ error) {
		for i := range list {
			more, err := ops(sn, &list[i])
			if err != nil {
				return nil, err
			}
			all = append(all, more...)
		}
		return all, nil
	}
}

// Ensure writes what a function makes of the newest tables, unless that is nothing. It works without the disk, so the
// ops must not allocate: see state.Store.Report.
func (e *Env) Ensure(ctx context.Context, ops func(*state.Snapshot) []state.Op) error {
	if len(ops(e.Store.Snapshot())) == 0 {
		return nil
	}
	_, err := e.Store.Report(ctx, func(sn *state.Snapshot) ([]state.Op, error) { return ops(sn), nil })
	return err
}

// Settle waits until the components that a workload depends on hold revision
// rev, so that a command's effect can be used when it returns. A component that
// is in trouble does not hold the command up for longer than settleWait.
func (e *Env) Settle(ctx context.Context, rev uint64) { e.Settled(ctx, rev, settleWait) }

const settleWait = 2 * time.Second

// Settled waits as Settle does, for limit at most, and reports whether they do.
func (e *Env) Settled(ctx context.Context, rev uint64, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return e.Wait(ctx, rev) == nil
}

// Network finds a network by name as this node uses it.
func (e *Env) Network(sn *state.Snapshot, name string) (*spec.Network, bool) {
	return state.Lookup[spec.Network](sn, state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: e.Self, Key: name})
}

// CheckPeers refuses peers of a new network that do not exist on this node, or may have none.
func (e *Env) CheckPeers(sn *state.Snapshot, n *spec.Network) error {
	for _, p := range n.Peers {
		switch o, ok := e.Network(sn, p); {
		case !ok || p == n.Name:
			return api.Invalid("network %s: peer %q is not another network of this node: `nodectl network ls` lists them",
				n.Name, p)
		case o.Internal:
			return api.Invalid("network %s: peer %s is internal, and has no peers: choose another", n.Name, p)
		}
	}
	return nil
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
