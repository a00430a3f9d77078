package service

import (
	"context"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Set changes some settings of a service of a command or a file.
func (ss *Services) Set(ctx context.Context, q api.ServiceEdit) (*api.Service, error) {
	preview, err := ss.edited(ss.Store.Snapshot(), q)
	if err != nil {
		return nil, err
	}
	if err := ss.Ports.CheckNodePorts(preview); err != nil {
		return nil, err
	}
	err = ss.Change(api.WithDrop(ctx, q.Names()...), ss.Space, func(sn *state.Snapshot) ([]state.Op, error) {
		s, err := ss.edited(sn, q)
		if err != nil {
			return nil, err
		}
		if q.Has("backend") {
			return ss.storeOps(sn, s)
		}
		// The backends keep their records, and so their workloads and sites.
		s.Explicit = nil
		ops, err := ss.storeOps(sn, s)
		return slices.DeleteFunc(ops, func(op state.Op) bool { return op.Kind == state.KindBackend }), err
	})
	if err != nil {
		return nil, err
	}
	return ss.Show(ctx, preview.FullName(), false)
}

// edited returns a stored service after an edit, complete and with its explicit backends.
func (ss *Services) edited(sn *state.Snapshot, q api.ServiceEdit) (next spec.Service, _ error) {
	key, err := storedKey(sn, q.Name, "change")
	if err != nil {
		return next, err
	}
	stored, valid := state.Lookup[spec.Service](sn, serviceID(key))
	if !valid {
		return next, api.Invalid("service %s: this node cannot read it: see `nodectl status`", q.Name)
	}
	old := withExplicit(sn, *stored)
	if next, err = old.Edited(q.Edit); err != nil {
		return next, api.Invalid("service %s: %v", old.FullName(), err)
	}
	err = ss.complete(sn, &next)
	return next, err
}
