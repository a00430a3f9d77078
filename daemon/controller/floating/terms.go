package floating

import (
	"context"
	"reflect"
	"slices"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
)

// Until its new holder has written a term, an ingress address would fail back. So that does not wait for the next
// check, which can be slow, and which a starved daemon puts off.

// Taken tells that this node has begun to announce an ingress address. It never blocks.
func (c *Addresses) Taken() { reconcile.Wake(c.taken) }

// RunTerms writes the terms after each call of Taken, until ctx ends.
func (c *Addresses) RunTerms(ctx context.Context) error {
	if len(c.Config.Node.IngressAddresses) == 0 {
		return nil
	}
	return c.Keep(ctx, controller.Task{Name: "terms of ingress addresses", Do: c.writeTerms, Wake: c.taken,
		Only: func(*state.Record) bool { return false }})
}

func (c *Addresses) writeTerms(ctx context.Context) error {
	return c.updateRecord(ctx, func(*state.Node) {})
}

// updateRecord writes the node's record with its ingress addresses, their terms and a change, if it differs then.
func (c *Addresses) updateRecord(ctx context.Context, change func(*state.Node)) error {
	held := c.Announced()
	return c.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		self, ok := state.Lookup[state.Node](sn, state.SelfID(c.Self))
		if !ok || self.Left {
			return nil
		}
		now := *self
		now.Web = c.record(sn)
		change(&now)
		c.setTerms(sn.View(), now.Web, held)
		if reflect.DeepEqual(&now, self) {
			return nil
		}
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
	})
}

func (c *Addresses) setTerms(v *state.View, web *state.WebEntry, held []announce.AddressStatus) {
	for i := range held {
		if w := web.Address(held[i].Addr); w != nil && held[i].Announced() {
			w.Term = c.term(v, w)
		}
	}
}

// term returns the term of an address that this node has announced until a moment ago.
func (c *Addresses) term(v *state.View, w *state.WebAddress) uint64 {
	term := placement.Term(v, w.Addr)
	if term != w.Term && slices.ContainsFunc(placement.FloatingIPs(v), func(a placement.FloatingIP) bool {
		return a.Addr == w.Addr && a.Owner == c.Self
	}) {
		return term
	}
	return w.Term
}
