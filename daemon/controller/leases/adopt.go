package leases

import (
	"context"
	"slices"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// RunAdopt makes this node the server of the leases on a LAN whose own server has left the cluster or was forgotten.
// Their machines are still there, and would have no names until they renew.
func (c *Leases) RunAdopt(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{Name: "leases of former nodes", Every: time.Minute,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindNode || r.ID.Kind == state.KindForgotten },
		Do:   func(ctx context.Context) error { return c.Ensure(ctx, adopt) }})
}

// adopt returns the changes of RunAdopt. One node of each LAN makes them.
func adopt(sn *state.Snapshot) (ops []state.Op) {
	_, former := sn.Members()
	if len(former) == 0 {
		return nil
	}
	v := sn.View()
	var mine []string
	for i := range v.Networks {
		name := v.Networks[i].Name
		if placement.Chosen(v, "dhcp/"+name, func(n *state.NodeView) bool { return n.Available() && n.ServesDHCP(name) }) == v.Self {
			mine = append(mine, name)
		}
	}
	if len(mine) == 0 {
		return nil
	}
	for rec, l := range state.All[state.LeaseValue](sn) {
		if _, left := former[l.Server]; left && l.Bound() && !l.Local && slices.Contains(mine, l.Network) {
			next := *l
			next.Server, next.OnPort = v.Self, false
			op := state.Put(state.Lease, state.KindLease, next.Key(), next)
			op.Gen = rec.Version.Gen // a renewal by another node wins
			ops = append(ops, op)
		}
	}
	return ops
}
