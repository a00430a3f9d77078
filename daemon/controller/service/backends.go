package service

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

func noService(name string) error {
	return api.Errorf(api.CodeNotFound, "there is no service %s: `nodectl service ls` lists them", name)
}

// portOfKey is the port in an explicit backend's key, 0 when it has none.
func portOfKey(key string) uint16 {
	ap, err := netip.ParseAddrPort(key)
	if err != nil {
		return 0
	}
	return ap.Port()
}

func adminID(s *state.ServiceView, b *state.BackendOf) state.ID {
	return state.ID{Class: state.Cluster, Kind: state.KindAdmin, Key: s.Key() + "/" + b.Key}
}

// ChangeBackend adds an explicit backend or removes one. Each is a record of
// its own: nodes that cannot hear one another lose none.
func (ss *Services) ChangeBackend(ctx context.Context, q api.BackendChange) (*api.Service, error) {
	if !word.OfHost(q.Backend.Addr) || q.Backend.Weight < 0 || q.Backend.Weight > spec.MaxWeight {
		return nil, api.Invalid("backend %s: want the address of a host and a weight from 1 to %d",
			q.Backend, spec.MaxWeight)
	}
	err := ss.Change(ctx, ss.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		s := sn.View().Service(spec.KeyOf(q.Service))
		switch {
		case s == nil:
			return nil, noService(q.Service)
		case s.External != "":
			return nil, api.Invalid("service %s is a name for %s, it has no backends", s.FullName(), s.External)
		case !q.Remove && sn.Overrides(&s.Service):
			return nil, api.Errorf(api.CodeReadOnly, "service %s of a command or a file is overridden by a Nodefile: "+
				"add the backend there, or run `nodectl service rm %[1]s` first", s.FullName())
		case !q.Remove && !s.Serves(q.Backend.Addr):
			return nil, api.Invalid("backend %s: service %s has %s alone: add a backend of that IP version, "+
				"or recreate the service with both families", q.Backend, s.FullName(), s.Family())
		}
		b := state.Backend{Namespace: s.Namespace, Service: s.Name, Backend: q.Backend}
		if !q.Remove {
			b.Workload = ss.workloadAt(sn, b.Addr)
			if err := anchor(sn, s.Key(), &b.Backend); err != nil {
				return nil, err
			}
			pins := sn.View().Repin(state.BackendRef(s.Key(), b.Addr, b.Via))
			return append(pins, state.Put(state.Cluster, state.KindBackend, backendKey(b), b)), nil
		}
		id := state.ID{Class: state.Cluster, Kind: state.KindBackend, Key: backendKey(b)}
		if sn.Has(id) {
			return []state.Op{
				state.Del(state.Cluster, state.KindBackend, id.Key),
				state.Del(state.Cluster, state.KindAdmin, s.Key()+"/"+state.BackendKey(b.Addr, b.Port)),
			}, nil
		}
		for _, x := range s.Explicit {
			if x.Addr == b.Addr && x.Port == b.Port {
				return nil, api.Errorf(api.CodeReadOnly, "backend %s of service %s is declared in a Nodefile: remove "+
					"it there", q.Backend, s.FullName())
			}
		}
		return nil, api.Errorf(api.CodeNotFound, "service %s has no backend %s: `nodectl service show %s` lists them",
			s.FullName(), q.Backend, s.FullName())
	})
	if err != nil {
		return nil, err
	}
	return ss.Show(ctx, q.Service, false)
}

// Administer sets the weight of a backend, drains it or takes it in again.
func (ss *Services) Administer(ctx context.Context, q api.AdminRequest) (*api.Service, error) {
	switch {
	case q.Weight == nil && q.Drain == nil:
		return nil, api.Invalid("backend %s: no change requested: want a weight or a drain", q.Backend)
	case q.Weight != nil && (*q.Weight < 0 || *q.Weight > spec.MaxWeight):
		return nil, api.Invalid("backend %s: weight %d: want 1 to %d, or 0 for the declared one", q.Backend,
			*q.Weight, spec.MaxWeight)
	case q.Deadline < 0 || q.Deadline > 0 && (q.Drain == nil || !*q.Drain):
		return nil, api.Invalid("backend %s: a deadline of %s belongs to a drain and is not negative",
			q.Backend, q.Deadline)
	}
	err := ss.Change(ctx, ss.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		v := sn.View()
		s := v.Service(spec.KeyOf(q.Service))
		if s == nil {
			return nil, noService(q.Service)
		}
		b, err := pickBackend(v, s, q.Backend)
		if err != nil {
			return nil, err
		}
		a := state.Admin{Namespace: s.Namespace, Service: s.Name, Backend: b.Key}
		if old, ok := state.Lookup[state.Admin](sn, adminID(s, b)); ok {
			a = *old
		}
		var ops []state.Op
		if q.Weight != nil {
			a.Weight, ops = *q.Weight, dropWeights(sn, s, b)
		}
		if q.Drain != nil {
			a.Drain, a.Until, a.Ended = *q.Drain, 0, false
			if q.Deadline > 0 {
				a.Until = spec.TimeOf(ss.Now().Add(time.Duration(q.Deadline)))
			}
		}
		return append(ops, adminOp(a)), nil
	})
	if err != nil {
		return nil, err
	}
	return ss.Show(ctx, q.Service, false)
}

// adminOp stores an Admin, or deletes one that sets nothing.
func adminOp(a state.Admin) state.Op {
	if a.Weight == 0 && !a.Drain {
		return state.Del(state.Cluster, state.KindAdmin, a.Key())
	}
	return state.Put(state.Cluster, state.KindAdmin, a.Key(), a)
}

// pickBackend finds the backend that people call by an endpoint's name, ID or
// address, or by an address with a port.
func pickBackend(v *state.View, s *state.ServiceView, text string) (*state.BackendOf, error) {
	var found []*state.BackendOf
	for i := range s.Backends {
		b := &s.Backends[i]
		name := backendName(v, b)
		if text != "" && (b.Endpoint == text || name == text || b.Addr.String() == text || b.Key == text) {
			found = append(found, b)
		}
	}
	if len(found) == 0 {
		found = backendsCalled(v, s, text)
	}
	// ADDR means the one without a port, if there is one.
	for _, b := range found {
		if len(found) > 1 && b.Endpoint == "" && b.Key == text {
			return b, nil
		}
	}
	// The IPv4 and the IPv6 address of an endpoint are one backend.
	if len(found) == 2 && found[0].Key == found[1].Key {
		found = found[:1]
	}
	switch len(found) {
	case 0:
		return nil, api.Errorf(api.CodeNotFound, "service %s has no backend %q: `nodectl service show %s` lists them",
			s.FullName(), text, s.FullName())
	case 1:
		return found[0], nil
	}
	var which []string
	for _, b := range found {
		addr := b.Addr.String()
		if b.Endpoint == "" {
			addr = b.Key
		}
		which = append(which, addr)
	}
	return nil, api.Invalid("%q may be any of the backends %s of service %s: choose one by its address", text,
		strings.Join(which, ", "), s.FullName())
}

// backendsCalled returns the backends that have a further name, such as that of a container as it was written.
func backendsCalled(v *state.View, s *state.ServiceView, text string) (found []*state.BackendOf) {
	for i := range s.Backends {
		b := &s.Backends[i]
		e := v.Endpoint(b.Node, b.Endpoint)
		if e != nil && (text == e.FullName() || slices.Contains(e.Names(), text)) {
			found = append(found, b)
		}
	}
	return found
}

const (
	// drainTick is how late a drain's deadline may be noticed.
	drainTick = time.Second
	// drainGrace is how much longer other nodes wait for the one that is chosen to
	// end a drain.
	drainGrace = 3 * time.Second
)

// RunDrains ends the drains whose deadline is over. The node that is chosen for a
// record writes it, and the others when it does not.
func (ss *Services) RunDrains(ctx context.Context) error {
	look := make(chan struct{}, 1)
	tick := time.AfterFunc(drainTick, func() { reconcile.Wake(look) })
	defer tick.Stop()
	return ss.Keep(ctx, controller.Task{
		Name: "drains of backends", Wake: look,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindAdmin },
		Do: func(ctx context.Context) error {
			sn := ss.Store.Snapshot()
			for _, a := range state.All[state.Admin](sn) {
				if a.Drain && !a.Ended && a.Until != 0 {
					tick.Reset(drainTick) // without a deadline, an idle node is not woken
				}
			}
			return ss.writeUnchanged(ctx, sn, ss.endDrains(sn, ss.Now()))
		},
	})
}

// writeUnchanged writes the ops that came from a snapshot, except on records that
// changed since.
func (ss *Services) writeUnchanged(ctx context.Context, sn *state.Snapshot, ops []state.Op) error {
	if len(ops) == 0 {
		return nil
	}
	_, err := ss.Store.Report(ctx, func(now *state.Snapshot) ([]state.Op, error) { return unchanged(sn, now, ops), nil })
	return err
}

func unchanged(was, now *state.Snapshot, ops []state.Op) []state.Op {
	return slices.DeleteFunc(slices.Clone(ops), func(op state.Op) bool {
		id := state.ID{Class: op.Class, Kind: op.Kind, Key: op.Key}
		a, ok1 := was.Get(id)
		b, ok2 := now.Get(id)
		return !ok1 || !ok2 || a.Version != b.Version
	})
}

// endDrains marks the drains whose deadline is over.
func (ss *Services) endDrains(sn *state.Snapshot, now time.Time) (ops []state.Op) {
	v := sn.View()
	for rec, a := range state.All[state.Admin](sn) {
		if !a.Drain || a.Ended || a.Until == 0 || a.Until > spec.TimeOf(now) {
			continue
		}
		late := spec.TimeOf(now.Add(-drainGrace)) >= a.Until
		if late || placement.Chosen(v, rec.ID.Key, nil) == ss.Self {
			over := *a
			over.Ended = true
			ops = append(ops, state.Put(state.Cluster, state.KindAdmin, rec.ID.Key, over))
			ss.Log.Info("drain is over, remaining connections are reset", "service", a.Service+"."+a.Namespace,
				"backend", a.Backend)
		}
	}
	return ops
}
