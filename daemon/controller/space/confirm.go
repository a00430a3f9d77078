package space

import (
	"context"
	"errors"
	"fmt"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/ipam"
)

// voters returns the other nodes that count towards a majority.
func (sp *Space) voters(sn *state.Snapshot) []state.NodeID {
	var out []state.NodeID
	gone := sn.Gone()
	for rec, nd := range state.Claims[state.Node](sn) {
		if o := rec.ID.Owner; o != sp.Self && !nd.Left && !gone.Node(o) {
			out = append(out, o)
		}
	}
	return out
}

// confirm makes the ranges that this node has taken over usable, once a majority of the
// nodes has the records; see ipam.Claim. It returns from when on. The caller holds
// sp.takingOver.
func (sp *Space) confirm(ctx context.Context, q api.ForgetRequest, limit time.Duration) (
	until int64, warnings []string, err error) {
	v, err := sp.poll(ctx, "", limit)
	if err != nil {
		return 0, nil, err
	}
	if !v.majority() && !q.Force {
		return 0, append(v.against, fmt.Sprintf("%d of %d nodes have the records of the takeover: its ranges can be used "+
			"once more than half do", len(v.agree), v.known)), nil
	}
	_, err = sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if !q.Force && !v.current(sn, sp.RingID()) {
			warnings = []string{"address space changed hands in the meantime: the ranges can be used later"}
			return nil, nil
		}
		rest := func(ring string, from state.NodeID) time.Duration { return sp.quarantine(sn, from, ring, q) }
		ops, err := ipam.Confirm(sn, sp.Self, sp.RingID(), rest, time.Now())
		for _, op := range ops {
			until = max(until, op.Value.(state.Range).Until)
		}
		return ops, err
	})
	if errors.Is(err, ipam.ErrClaim) {
		return 0, []string{err.Error() + ": the ranges can be used later"}, nil
	}
	return until, warnings, err
}

// confirmLate completes takeovers that a crash, a partition or another takeover
// interrupted. It starts them again, without a node to forget.
func (sp *Space) confirmLate(ctx context.Context) {
	if len(ipam.Unconfirmed(sp.Store.Snapshot(), sp.Self, sp.RingID())) == 0 || !sp.takingOver.TryLock() {
		return
	}
	defer sp.takingOver.Unlock()
	v, err := sp.claim(ctx, "", confirmWait)
	var warnings []string
	switch {
	case err != nil:
	case !v.majority():
		warnings = v.against
	default:
		if _, _, err = sp.takeOver(ctx, "", "the node", api.ForgetRequest{}, v); err == nil {
			_, warnings, err = sp.confirm(ctx, api.ForgetRequest{}, confirmWait)
		}
	}
	if err != nil || len(warnings) > 0 {
		sp.Log.Warn("space of a forgotten node not usable yet, will try again", "why", warnings, "err", err)
	}
}
