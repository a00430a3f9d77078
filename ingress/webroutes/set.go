package webroutes

import (
	"cmp"
	"context"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Set changes some settings of a route of a command or a file.
func (c *Routes) Set(ctx context.Context, q api.IngressEdit) (*api.IngressRoute, error) {
	var next spec.IngressRoute
	ctx = api.WithDrop(ctx, q.Names()...)
	err := c.Change(ctx, c.Store, func(sn *state.Snapshot) (_ []state.Op, err error) {
		if next, err = edited(sn, q); err != nil {
			return nil, err
		}
		ops, err := c.AddOps(sn, &next)
		return ops, cmp.Or(err, checkPassThrough(sn.View(), &next))
	})
	if err != nil {
		return nil, err
	}
	return c.stored(ctx, &next)
}

// edited returns a stored route after an edit.
func edited(sn *state.Snapshot, q api.IngressEdit) (next spec.IngressRoute, _ error) {
	id, err := recordOf(sn, q.Name, "change")
	if err != nil {
		return next, err
	}
	old, valid := state.Lookup[spec.IngressRoute](sn, id)
	if !valid {
		return next, api.Invalid("ingress %s: this node cannot read it: see `nodectl status`", id.Key)
	}
	if next, err = old.Edited(q.Edit); err != nil {
		return next, api.Invalid("ingress %s: %v", id.Key, err)
	}
	if _, redirects := q.Set["redirect"]; redirects {
		next.Service, next.Port, next.PortName = "", 0, ""
	}
	if q.Service == "" {
		return next, nil
	}
	to, err := spec.ParseIngress(q.Name, q.Service)
	if err != nil {
		return next, api.Invalid("ingress %s: %v", id.Key, err)
	}
	next.Service, next.Port, next.PortName = to.Service, to.Port, to.PortName
	return next, nil
}
