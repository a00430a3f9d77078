package space

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
)

// methodSurrender is the RPC by which the founder collects ranges; see ipam.Surrender.
const methodSurrender = "ipam.surrender"

// RunDeputy keeps a deputy appointed while this node is the founder.
func (sp *Space) RunDeputy(ctx context.Context) error {
	return sp.Keep(ctx, controller.Task{Name: "deputy", Every: shareEvery, Do: sp.Appoint})
}

// Appoint makes a live node the deputy, if this one is the founder and has none.
func (sp *Space) Appoint(ctx context.Context) error {
	sn := sp.Store.Snapshot()
	if !ipam.NeedsDeputy(sn, sp.Self, sp.RingID()) || !sp.IsSynced() || sp.MayAllocate() != nil {
		return nil
	}
	to, err := sp.findHeir(ctx)
	if err != nil {
		sp.Log.Debug("no deputy yet", "err", err) // there is no other node, or it is leaving
		return nil
	}
	sp.takingOver.Lock()
	defer sp.takingOver.Unlock()
	return ipam.Appoint(ctx, sp.Store, sp.Self, sp.RingID(), to, asker{sp})
}

// RunCompaction keeps the rings small.
func (sp *Space) RunCompaction(ctx context.Context) error {
	return sp.Keep(ctx, controller.Task{Name: "compaction", Every: shareEvery, Do: sp.Compact,
		Only: func(*state.Record) bool { return false }})
}

// Compact does this node's next step in compacting the rings. It writes nothing while a member is dead or being
// forgotten, because `node forget` needs rings that stand still.
func (sp *Space) Compact(ctx context.Context) error {
	sp.takingOver.Lock()
	defer sp.takingOver.Unlock()
	sn := sp.Store.Snapshot()
	if sn.Rev() == sp.compacted.rev && time.Since(sp.compacted.at) < time.Minute {
		return nil // only the end of a quarantine could change the result
	}
	if !sp.compacted.begun {
		if err := sp.Store.Compact(); err != nil {
			return err
		}
	}
	sp.compacted = compaction{begun: true}
	dead := func(n state.NodeView) bool { return !n.Available() }
	if !sp.mayCompact(sn) || slices.ContainsFunc(sn.View().Nodes, dead) {
		return nil
	}
	donors := sp.donors(sn)
	err := errors.Join(sp.collect(ctx, donors), sp.rewrite(ctx, ipam.Coalesce), sp.rewrite(ctx, ipam.Retire))
	if err == nil && len(donors) == 0 {
		sp.compacted.rev, sp.compacted.at = sn.Rev(), time.Now()
	}
	return err
}

// compaction describes the last pass of Compact.
type compaction struct {
	begun bool
	rev   uint64
	at    time.Time
}

func (sp *Space) mayCompact(sn *state.Snapshot) bool {
	return sp.IsSynced() && sp.MayAllocate() == nil && !ipam.TakingOver(sn, sp.RingID())
}

// rewrite writes the ops of a step, if it has any.
func (sp *Space) rewrite(ctx context.Context, step func(*state.Snapshot, state.NodeID, string, time.Time) []state.Op) error {
	if len(step(sp.Store.Snapshot(), sp.Self, sp.RingID(), time.Now())) == 0 {
		return nil
	}
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		return step(sn, sp.Self, sp.RingID(), time.Now()), nil
	})
	return err
}

// collectFrom bounds how many nodes the founder asks in one pass.
const collectFrom = 32

// donors returns members that have ranges to surrender to this node.
func (sp *Space) donors(sn *state.Snapshot) []state.NodeID {
	if ipam.Founder(sn, sp.RingID()) != sp.Self {
		return nil
	}
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(ipam.Surrender(sn, sp.RingID(), time.Now()))),
		func(id state.NodeID) bool { return sn.View().NodeByID(id) == nil })
	return ids[:min(len(ids), collectFrom)]
}

// collect asks donors for their ranges. They give nothing unasked, since the founder may be leaving.
func (sp *Space) collect(ctx context.Context, donors []state.NodeID) error {
	for _, id := range donors {
		recs, err := controller.Ask[[]state.Record](ctx, sp.Peers, id, methodSurrender, askTimeout, struct{}{})
		if err == nil {
			_, err = sp.Store.Merge(recs, true)
		}
		if err != nil {
			return fmt.Errorf("collect free ranges from %s: %w", sp.Store.Snapshot().View().NodeName(id), err)
		}
	}
	return nil
}

func (sp *Space) surrender(ctx context.Context, from state.NodeID, _ struct{}) ([]state.Record, error) {
	var ops []state.Op
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if from == ipam.Founder(sn, sp.RingID()) && sp.IsDeclared() && sp.mayCompact(sn) {
			ops = ipam.Surrender(sn, sp.RingID(), time.Now())[sp.Self]
		}
		return ops, nil
	})
	return writtenBy(sp.Store.Snapshot(), ops), err
}

// writtenBy returns the records that ops of a shared class have written.
func writtenBy(sn *state.Snapshot, ops []state.Op) (recs []state.Record) {
	for _, op := range ops {
		if r, ok := sn.Get(state.ID{Class: op.Class, Kind: op.Kind, Key: op.Key}); ok {
			recs = append(recs, r)
		}
	}
	return recs
}
