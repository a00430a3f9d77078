package space

import (
	"context"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
)

// yieldKinds are the kinds of records whose change may show that another node has taken
// over a part of this node's address space.
var yieldKinds = map[state.Kind]bool{
	state.KindRing: true, state.KindForgotten: true, state.KindBlock: true, state.KindVIP: true,
}

// RunYield gives up address space that was taken over while this node was away; see
// ipam.GiveWay.
func (sp *Space) RunYield(ctx context.Context) error {
	return sp.Keep(ctx, controller.Task{
		Name: "space that is another node's", Do: sp.Yield,
		Only: func(r *state.Record) bool {
			return yieldKinds[r.ID.Kind] && (r.ID.Class != state.Owner || r.ID.Owner == sp.Self)
		},
	})
}

// Yield gives up address space that another node has taken over. A node that was
// forgotten continues in a new epoch, because all nodes ignore its earlier records.
func (sp *Space) Yield(ctx context.Context) error {
	sn := sp.Store.Snapshot()
	if e := sn.WasForgotten(); e >= sp.Store.Epoch() {
		sp.Store.RaiseEpoch(max(e+1, uint64(time.Now().Unix())))
		sp.Log.Warn("the other nodes forgot this one while it was away: it gives up the address space that they took "+
			"over and joins again", "epoch", sp.Store.Epoch())
	}
	if len(ipam.GiveWay(sn, sp.Self, sp.RingID())) == 0 {
		return nil
	}
	var done []state.Op
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		done = ipam.GiveWay(sn, sp.Self, sp.RingID())
		return done, nil
	})
	if err != nil {
		return err
	}
	for _, op := range done {
		switch v := op.Value.(type) {
		case nil:
			sp.Log.Warn("gave up address space that another node has taken over", "kind", string(op.Kind), "key", op.Key)
		case state.Endpoint:
			if v.Why != "" {
				sp.Log.Warn("endpoint is drained", "endpoint", v.ID, "addr", v.Addrs, "why", v.Why)
			}
		}
	}
	return nil
}
