package publish

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// files is the state of the ports that files publish on this node.
type files struct {
	retry   chan struct{}
	mu      sync.Mutex // one openFiles at a time
	blocked atomic.Pointer[map[spec.NodePublish]string]
}

// errors returns why ports could not be opened.
func (f *files) errors() map[spec.NodePublish]string {
	if m := f.blocked.Load(); m != nil {
		return *m
	}
	return nil
}

// ofFiles returns the ports that files publish on this node, under its present name or a former one.
func (ps *Ports) ofFiles(sn *state.Snapshot) iter.Seq2[state.Record, *spec.NodePublish] {
	return func(yield func(state.Record, *spec.NodePublish) bool) {
		for rec, p := range state.ClaimsUnder[spec.NodePublish](sn, "") {
			node, pinned := sn.View().Pins[state.PublishRef(p).Key()]
			own := node == ps.Self || !pinned && strings.HasPrefix(rec.ID.Key, ps.Config.Node.Name+":")
			if own && !yield(rec, p) {
				return
			}
		}
	}
}

// fileID names the record by which a file publishes a port of this node, and reports whether there is one.
func (ps *Ports) fileID(sn *state.Snapshot, key string) (state.ID, bool) {
	for rec := range ps.ofFiles(sn) {
		if _, port, _ := strings.Cut(rec.ID.Key, ":"); port == key {
			return rec.ID, true
		}
	}
	return state.ID{}, false
}

// replaceable reports whether a file may replace a published port that has the same key.
func replaceable(p *spec.Publish) bool {
	return p.Source == spec.FromFile || p.Source == spec.FromCommand
}

func publishedOn(sn *state.Snapshot, node state.NodeID, key string) (*spec.Publish, bool) {
	return state.Lookup[spec.Publish](sn, state.ID{Class: state.Owner, Kind: state.KindPublish, Owner: node, Key: key})
}

// RunFiles keeps the ports open that files publish on this node.
func (ps *Ports) RunFiles(ctx context.Context) error {
	return ps.Keep(ctx, controller.Task{
		Name: "published ports of files", Every: time.Minute, Wake: ps.files.retry, Do: ps.openFiles,
		Only: func(r *state.Record) bool {
			if k := r.ID.Kind; k == state.KindEndpoint || k == state.KindLease || k == state.KindPublish {
				for range ps.ofFiles(ps.Store.Snapshot()) {
					return true
				}
			}
			return r.ID.Kind == state.KindNodePublish || r.ID.Kind == state.KindPin
		},
	})
}

func (ps *Ports) openFiles(ctx context.Context) error {
	ps.files.mu.Lock()
	defer ps.files.mu.Unlock()
	if err := ps.Ensure(ctx, ps.closeOps); err != nil { // first, since a new port may overlap a pruned one
		return err
	}
	return ps.Ensure(ctx, ps.openOps)
}

// closeOps closes the ports that no file has any more. Before the first sync, a record may be still to come.
func (ps *Ports) closeOps(sn *state.Snapshot) (ops []state.Op) {
	wanted := map[string]bool{}
	for rec := range ps.ofFiles(sn) {
		_, key, _ := strings.Cut(rec.ID.Key, ":")
		wanted[key] = true
	}
	for p := range state.Of[spec.Publish](sn, ps.Self) {
		if p.Source != spec.FromFile {
			continue
		}
		if _, known := sn.Get(recordID(ps.Config.Node.Name + ":" + p.Key())); !wanted[p.Key()] && (known || ps.IsSynced()) {
			ops = append(ops, state.Del(state.Owner, state.KindPublish, p.Key()))
		}
	}
	return ops
}

// openOps opens the ports of files, or changes their targets. It takes no port that is in use.
func (ps *Ports) openOps(sn *state.Snapshot) (ops []state.Op) {
	blocked, wanted := map[spec.NodePublish]string{}, map[hostPort]spec.NodePublish{}
	var added []hostPort
	for rec, x := range ps.ofFiles(sn) {
		if rec.Invalid() != nil {
			continue
		}
		p, err := ps.aim(sn, x)
		old, open := publishedOn(sn, ps.Self, p.Key())
		open = open && replaceable(old)
		if err == nil && !open {
			err = ps.checkPublish(sn, x.Publish)
		}
		switch {
		case err != nil:
			blocked[*x] = err.Error()
			if open {
				ops = append(ops, state.Del(state.Owner, state.KindPublish, p.Key()))
			}
		case open && *old != p:
			ops = append(ops, state.Put(state.Owner, state.KindPublish, p.Key(), p))
		case !open && !slices.ContainsFunc(added, func(o hostPort) bool { return o.Overlaps(&p) }):
			added, wanted[hostPort{Publish: p}] = append(added, hostPort{Publish: p}), *x
		}
	}
	taken, err := ps.conflicts(passive, added...)
	if err != nil {
		ps.Log.Warn("processes with the same port are not looked for", "err", err)
	}
	for _, c := range ps.withFormer(taken, added) {
		blocked[wanted[c.port]] = fmt.Sprintf("%s; after it has stopped, run `nodectl handover %d`", c.cause(),
			c.socket.At.Port())
	}
	for _, p := range added {
		if blocked[wanted[p]] == "" {
			ops = append(ops, state.Put(state.Owner, state.KindPublish, p.Key(), p.Publish))
		}
	}
	ps.files.blocked.Store(&blocked)
	return ops
}

// aim returns this node's record for the port of a file.
func (ps *Ports) aim(sn *state.Snapshot, x *spec.NodePublish) (spec.Publish, error) {
	p := x.Publish
	p.Source = spec.FromFile
	e, err := workloadFor(sn, ps.Self, x)
	if e != nil {
		p.Workload = spec.Workload{Node: string(e.Owner), ID: e.ID, Since: spec.Time(e.Created)}
		p.Target, err = addrFor(e.Endpoint, p.HostAddr)
	} else if err == nil {
		p.Target, err = ps.target(sn, p, nil)
	}
	return p, err
}

// workloadFor returns the workload that a port names; nil: it names an address. Among several, the port stays with
// its present one while that is ready, and otherwise prefers a ready one on its own node.
func workloadFor(sn *state.Snapshot, node state.NodeID, p *spec.NodePublish) (*state.EndpointView, error) {
	if p.TargetName == "" {
		return nil, nil
	}
	v := sn.View()
	if old, ok := publishedOn(sn, node, p.Publish.Key()); ok {
		if e := v.Workload(old.Workload); e != nil && e.Serving && isTarget(e, p.TargetName) {
			return e, nil
		}
	}
	var best *state.EndpointView
	for e := range v.Endpoints() {
		if !isTarget(e, p.TargetName) || e.Owner != node && v.WorkloadAt(e.Addrs[0]) != e {
			continue
		}
		if best == nil || e.Serving && !best.Serving || e.Serving == best.Serving && e.Owner == node {
			best = e
		}
	}
	if best == nil {
		name, namespace := spec.SplitName(p.TargetName)
		return nil, fmt.Errorf("there is no workload %s in namespace %s", name, namespace)
	}
	return best, nil
}

// isTarget never looks into another namespace, where a stranger's workload could take the port.
func isTarget(e *state.EndpointView, target string) bool {
	name, namespace := spec.SplitName(target)
	return e.Namespace == namespace && (e.Name == name || slices.Contains(e.Names(), name)) && len(e.Addrs) > 0 &&
		!e.Secondary && e.Refused == "" && e.Mode != spec.ModeHost && e.Kind != state.EndpointDevice
}
