// Package health checks the backends of services and keeps the results as
// records. It also answers on health ports, for load balancers in front of nodes.
package health

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/daemon/controller/service/check"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// checkDir is where programs of exec checks have to lie on each node.
const checkDir = "/etc/nodenet/checks"

// Options of Health.
type Options struct {
	controller.Env
	Registry prometheus.Registerer // nil: no metrics
	Runner   *supervise.Part       // the checks run under it
	Explain  func(error) error     // adds to the error of a health port who has it
}

// Health are the checks and health ports of this node.
type Health struct {
	Options
	checks *check.Runner
	ports  *ports
}

// New returns what checks the backends that are this node's to check.
func New(o Options) *Health {
	hc := &Health{Options: o, ports: newPorts(func() *state.View { return o.Store.Snapshot().View() }, o.Log, o.Explain)}
	opt := hc.checkOptions()
	opt.Registry, opt.Part = o.Registry, o.Runner
	hc.checks = check.New(opt)
	return hc
}

// Run makes the checks that are this node's, and keeps their results as
// records. It finds out again what it has to check for the services that
// changed, and for all when a node came, went or is suspect.
func (hc *Health) Run(ctx context.Context) error {
	if !hc.Begin(ctx) {
		return nil
	}
	feed := hc.Store.Subscribe()
	defer feed.Close()
	ctx, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- hc.checks.Run(ctx) }()
	defer func() { stop(); <-done }()
	tick := reconcile.Beat(reconcile.Resync)
	d := newAssignments(hc.Self)
	clean := true
	for {
		sn := hc.Store.Snapshot()
		if d.update(sn.View()) {
			hc.checks.Set(d.all())
			clean = true
		}
		if clean {
			hc.dropHealth(ctx, sn, d)
			clean = false
		}
		select {
		case <-feed.C():
			feed.Take()
		case <-tick: // a result may have been written while its check was given up
			tick = reconcile.Beat(reconcile.Resync)
			clean = true
		case <-ctx.Done():
			return nil // the checks have no errors to return
		}
	}
}

// checkOptions is how checks are told of results and tell them.
func (hc *Health) checkOptions() check.Options {
	return check.Options{
		Logger: hc.Log,
		Load: func(key string) *state.Health {
			h, _ := state.Lookup[state.Health](hc.Store.Snapshot(), hc.healthID(key))
			return h
		},
		Store: func(ctx context.Context, key string, h state.Health) error {
			_, err := hc.Store.Report(ctx, func(*state.Snapshot) ([]state.Op, error) {
				if ctx.Err() != nil {
					return nil, ctx.Err() // the check ended, and its record may be removed
				}
				id := hc.healthID(key)
				return []state.Op{state.Put(id.Class, id.Kind, id.Key, h)}, nil
			})
			return err
		},
	}
}

// dropHealth removes this node's own results whose service, check or backend is
// gone. It also removes the results of stand-in checkers once the backend's node is
// alive again: both nodes do that.
func (hc *Health) dropHealth(ctx context.Context, sn *state.Snapshot, d *assignments) {
	stale := hc.staleHealth(sn, d)
	if len(stale) == 0 {
		return
	}
	_, err := hc.Store.Report(ctx, func(*state.Snapshot) ([]state.Op, error) { return stale, nil })
	if err != nil && ctx.Err() == nil {
		hc.Log.Error("old health results not removed", "err", err)
	}
}

func (hc *Health) staleHealth(sn *state.Snapshot, d *assignments) (ops []state.Op) {
	v := sn.View()
	for rec := range state.All[state.Health](sn) {
		switch {
		case rec.ID.Owner == hc.Self && rec.ID.Class == state.Owner:
			service, endpoint := state.SplitBackendKey(rec.ID.Key)
			backend := service + "/" + state.EndpointKey(hc.Self, endpoint)
			hidden := v.BackendAt(backend) == nil && v.MayHaveBackend(backend)
			if !d.has(ownHealth+rec.ID.Key) && !hidden {
				ops = append(ops, state.Del(state.Owner, state.KindHealth, rec.ID.Key))
			}
		case rec.ID.Class == state.Cluster:
			b := v.BackendAt(rec.ID.Key)
			if b == nil || b.Node == "" {
				continue // see Services.RunDrains; an explicit backend's is whoever's turn it is
			}
			nv := v.NodeByID(b.Node)
			if nv != nil && nv.State == state.Alive && (nv.Self || rec.Version.Node == hc.Self) {
				ops = append(ops, state.Del(state.Cluster, state.KindHealth, rec.ID.Key))
			}
		}
	}
	return ops
}

// Derive works out from scratch what Run keeps up to date: this node's checks, and
// the removal of results that have no check.
func (hc *Health) Derive(sn *state.Snapshot) (map[string]check.Assignment, []state.Op) {
	d := newAssignments(hc.Self)
	d.update(sn.View())
	return d.all(), hc.staleHealth(sn, d)
}
