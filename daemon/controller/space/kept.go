package space

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// The records of a node stop counting when it is forgotten, is evicted or leaves. Those that keep clients out are
// therefore copied to cluster records with the source spec.FromKept. A node that declares the object again deletes the
// copy, so that the object ends with that declaration.
//
// A Nodefile's object is copied even if another Nodefile has it too, because both nodes may leave at the same time.

// protective describes a kind of object that can keep clients out.
type protective[T any] struct {
	kind    state.Kind
	source  func(*T) *string
	title   func(*T) string
	inForce func(v *state.View, key string) *T // nil: there is none
	// lost returns the names of the protections that next lacks or loosens.
	lost func(v *state.View, was, next *T) []string
	// copyOf returns what stands in for a node's declaration; nil: its end opens nothing.
	copyOf func(sn *state.Snapshot, node state.NodeID, x T) *T
}

// keeper is a protective of any type.
type keeper interface {
	keep(sn *state.Snapshot, node state.NodeID, h *handover)
	release(sn *state.Snapshot) []state.Op
	hasCopy(sn *state.Snapshot, id state.ID) bool
}

// handover is what becomes of the protections of a node that goes.
type handover struct {
	skip func(r *state.Record, source string) bool // may be nil

	copies []state.Op
	kept   []string       // titles of the copies that no Nodefile hides
	losses []access.Lapse // cannot be kept, because another declaration of their object would count
}

func (p protective[T]) clusterID(key string) state.ID {
	return state.ID{Class: state.Cluster, Kind: p.kind, Key: key}
}

func (p protective[T]) keep(sn *state.Snapshot, node state.NodeID, h *handover) {
	v := sn.View()
	for rec, x := range state.ClaimsOf[T](sn, node) {
		key := rec.ID.Key
		if rec.Invalid() != nil || h.skip != nil && h.skip(&rec, *p.source(x)) {
			continue
		}
		if now := p.inForce(v, key); now == nil || len(p.lost(v, x, now))+len(p.lost(v, now, x)) > 0 {
			continue // another declaration counts, and goes on counting
		}
		kept := p.copyOf(sn, node, *x)
		if kept == nil {
			continue
		}
		next, where := p.successor(sn, node, key)
		if next == nil {
			h.kept = append(h.kept, p.title(x))
		} else if names := p.lost(v, x, next); len(names) > 0 {
			text := fmt.Sprintf("without %s, %s is replaced by %s", v.NodeName(node), p.title(x), where)
			h.losses = append(h.losses, access.Lapse{Lapse: api.Lapse{Settings: names, Text: text}})
			continue
		}
		if p.stored(sn, key) == nil {
			*p.source(kept) = spec.FromKept
			op := state.Put(state.Cluster, p.kind, key, *kept)
			op.Intent = true // another node may be deleting an equal copy
			h.copies = append(h.copies, op)
		}
	}
}

// stored returns the object that a command or a file has stored under a key, or nil.
func (p protective[T]) stored(sn *state.Snapshot, key string) *T {
	if x, ok := state.Lookup[T](sn, p.clusterID(key)); ok && *p.source(x) != spec.FromKept {
		return x
	}
	return nil
}

// successor returns the declaration that would count in place of a copy, and where it is; nil: the copy would count.
func (p protective[T]) successor(sn *state.Snapshot, node state.NodeID, key string) (next *T, where string) {
	var first state.NodeID
	for rec, x := range state.Find[T](sn, state.ByKey(key)) {
		if ofOtherMember(sn, &rec, node) && *p.source(x) == spec.FromNodefile && (next == nil || rec.ID.Owner < first) {
			next = x
			first = rec.ID.Owner
		}
	}
	if next != nil {
		return next, "the one in the Nodefile of " + sn.View().NodeName(first)
	}
	return p.stored(sn, key), "the one of a command or file"
}

func ofOtherMember(sn *state.Snapshot, r *state.Record, node state.NodeID) bool {
	return r.ID.Class == state.Owner && r.ID.Owner != node && sn.View().NodeByID(r.ID.Owner) != nil
}

// remains reports whether a declaration can count after a node has gone.
func remains(sn *state.Snapshot, r *state.Record, node state.NodeID) bool {
	return r.ID.Class != state.Owner || ofOtherMember(sn, r, node)
}

// release deletes the copies of objects that this node declares, unless any member's declaration is more open.
func (p protective[T]) release(sn *state.Snapshot) (ops []state.Op) {
	v := sn.View()
	for own := range state.ClaimsOf[T](sn, v.Self) {
		if own.Invalid() != nil || !p.hasCopy(sn, own.ID) {
			continue
		}
		kept, _ := state.Lookup[T](sn, p.clusterID(own.ID.Key))
		needed := false
		for rec, x := range state.Find[T](sn, state.ByKey(own.ID.Key)) {
			needed = needed || ofOtherMember(sn, &rec, "") && len(p.lost(v, kept, x)) > 0
		}
		if !needed {
			ops = append(ops, state.Del(state.Cluster, p.kind, own.ID.Key))
		}
	}
	return ops
}

func (p protective[T]) hasCopy(sn *state.Snapshot, id state.ID) bool {
	if id.Kind != p.kind {
		return false
	}
	x, ok := state.Lookup[T](sn, p.clusterID(id.Key))
	return ok && *p.source(x) == spec.FromKept
}

// plan fills in what becomes of a member's protections. A former member has none, so a repeated command does not bring
// back a copy that the user has removed.
func (h *handover) plan(sn *state.Snapshot, node state.NodeID) {
	if sn.View().NodeByID(node) == nil {
		return
	}
	for _, k := range keepers {
		k.keep(sn, node, h)
	}
}

// handOver returns what keeps the protections of a node that goes. It refuses to lose one that the request does not name.
func handOver(ctx context.Context, sn *state.Snapshot, node state.NodeID) (*handover, error) {
	h := new(handover)
	h.plan(sn, node)
	return h, controller.Refusal(ctx, h.losses)
}

// keepUndeclared keeps the protections that this node's records have and its Nodefile lacks, if the records came from
// a peer or a snapshot. The host may then be a replacement, whose Nodefile never had them.
func (sp *Space) keepUndeclared(ctx context.Context, declares func(state.Kind, string) bool) error {
	h := handover{skip: func(r *state.Record, source string) bool {
		return source != spec.FromNodefile || declares(r.ID.Kind, r.ID.Key)
	}}
	h.plan(sp.Store.Snapshot(), sp.Self)
	for _, l := range h.losses {
		sp.Log.Warn("the Nodefile lacks a protection of this node's earlier one, and a more open declaration counts",
			"lapse", l.Text)
	}
	if len(h.copies) == 0 {
		return nil
	}
	if _, err := sp.Store.Write(ctx, func(*state.Snapshot) ([]state.Op, error) { return h.copies, nil }); err != nil {
		return fmt.Errorf("keep the protections of this node's earlier Nodefile: %w", err)
	}
	sp.Log.Warn("the Nodefile lacks protections of this node's earlier one, so the cluster keeps them", "objects", h.kept)
	return nil
}

// Resume prepares the first write of the Nodefile's records after a start. declares reports whether it has a record.
func (sp *Space) Resume(ctx context.Context, declares func(kind state.Kind, key string) bool) error {
	if err := sp.Yield(ctx); err != nil || !sp.stateLost {
		return err
	}
	return sp.keepUndeclared(ctx, declares)
}

// sendCopies stores the copies of a node that leaves, and returns when its heir has them.
func (sp *Space) sendCopies(ctx context.Context, heir state.NodeID) (kept []string, _ error) {
	var h *handover
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) (_ []state.Op, err error) {
		if h, err = handOver(ctx, sn, sp.Self); err != nil {
			return nil, err
		}
		return h.copies, nil
	})
	if err != nil || len(h.copies) == 0 {
		return nil, err
	}
	if err := (asker{sp}).Take(ctx, heir, writtenBy(sp.Store.Snapshot(), h.copies)); err != nil {
		return nil, fmt.Errorf("hand the protections over: %w", err)
	}
	return h.kept, nil
}

// RunRelease deletes the copies of objects that this node declares again.
func (sp *Space) RunRelease(ctx context.Context) error {
	return sp.Keep(ctx, controller.Task{
		Name: "protections of former nodes", Wake: sp.stays,
		Only: func(r *state.Record) bool {
			sn := sp.Store.Snapshot()
			return r.ID == state.SelfID(sp.Self) && sn.WasForgotten() > 0 ||
				slices.ContainsFunc(keepers, func(k keeper) bool { return k.hasCopy(sn, r.ID) })
		},
		Do: func(ctx context.Context) error {
			if len(sp.releases(sp.Store.Snapshot())) == 0 {
				return nil
			}
			sp.SettlePeers(ctx, 3*time.Second) // they must have the declaration before they lose its copy
			return cmp.Or(ctx.Err(), sp.Ensure(ctx, sp.releases))
		},
	})
}

// releases has no ops while other nodes may not count this node's declarations.
func (sp *Space) releases(sn *state.Snapshot) (ops []state.Op) {
	self, _ := sn.Get(state.SelfID(sp.Self))
	if sp.leaving.Load() || sn.HasLeft(sp.Self) || sn.Has(state.EvictedID(sp.Self)) ||
		self.Version.Epoch <= sn.WasForgotten() {
		return nil
	}
	for _, k := range keepers {
		ops = append(ops, k.release(sn)...)
	}
	return ops
}

// stay ends an attempt to leave that has failed.
func (sp *Space) stay() {
	sp.leaving.Store(false)
	reconcile.Wake(sp.stays)
}
