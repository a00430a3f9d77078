package state

import (
	"cmp"
	"slices"

	"nodenet/spec"
)

// KindDrain: class Cluster, key the node's ID, value Drain.
const KindDrain Kind = "drain"

// Drain asks all nodes to do without one: it keeps only the duties that no other can take. It lasts until the
// record is deleted. The record is the cluster's, so that any node can write it, also for one that is down.
type Drain struct {
	By NodeID    `json:"by" cbor:"1,keyasint"`
	At spec.Time `json:"at" cbor:"2,keyasint"`
	// Until is the deadline for open connections; zero: none. A node sets Ended after it, so that views need no clock.
	Until spec.Time `json:"until,omitzero" cbor:"3,keyasint,omitempty"`
	Ended bool      `json:"ended,omitempty" cbor:"4,keyasint,omitempty"`
}

// Validate implements value.
func (d *Drain) Validate() error { return nil }

// DrainID is the ID of the record that drains a node.
func DrainID(id NodeID) ID { return ID{Class: Cluster, Kind: KindDrain, Key: string(id)} }

func drainChanged(d *derivation, e edit) { d.dirty.nodes[NodeID(e.new.ID.Key)] = true }

// drainOf returns an operator's drain of a node, or else that of its shutdown, or nil.
func (d *derivation) drainOf(id NodeID, n *Node) *Drain {
	if drain, ok := valueOf[Drain](d.sn.tables.get(DrainID(id))); ok {
		return drain
	}
	if n.Shutdown != 0 {
		return &Drain{By: id, At: n.Shutdown}
	}
	return nil
}

// Drained reports whether the node is to have no duty that another can take. The node may be nil.
func (n *NodeView) Drained() bool { return n != nil && n.Drain != nil }

// DrainEnded reports whether the node is drained and its deadline is over. The node may be nil.
func (n *NodeView) DrainEnded() bool { return n.Drained() && n.Drain.Ended }

// DrainedSince returns when the node was drained; zero: it is not, or the node is nil.
func (n *NodeView) DrainedSince() (at spec.Time) {
	if n.Drained() {
		at = n.Drain.At
	}
	return at
}

// DrainedLast orders two nodes so that a drained one comes after one that is not. Of two drained ones, the one that
// was drained first comes last: it may have been called idle, and be about to stop.
func DrainedLast(a, b *NodeView) int {
	switch {
	case a.Drained() == b.Drained():
		return cmp.Compare(b.DrainedSince(), a.DrainedSince())
	case a.Drained():
		return 1
	}
	return -1
}

// drainedAlike reports whether two versions of a node, which may be nil, drain the same backends.
func drainedAlike(was, is *NodeView) bool {
	return DrainedLast(was, is) == 0 && was.DrainEnded() == is.DrainEnded() &&
		(!is.Drained() || was.Name == is.Name && slices.Equal(was.HostAddrs(), is.HostAddrs()))
}

// drainNodes drains the backends on drained nodes. One stays ready if it has a port that no ready backend of its IP
// version serves elsewhere: on a node that is not drained, or was drained later.
func (v *View) drainNodes(sv *ServiceView) {
	if len(v.drained) == 0 {
		return
	}
	type use struct {
		is4  bool
		port int // index; -1: the address alone, as in DNS
	}
	uses := func(b *BackendOf) []use {
		list := []use{{b.Addr.Is4(), -1}}
		for i, target := range b.Targets {
			if target != 0 && !b.PassedOver(i) {
				list = append(list, use{b.Addr.Is4(), i})
			}
		}
		return list
	}
	var ready []*BackendOf
	for i := range sv.Backends {
		b := &sv.Backends[i]
		if v.NodeByID(b.RunsOn()).Drained() {
			b.OnDrained = b.RunsOn()
		}
		if b.Ready {
			ready = append(ready, b)
		}
	}
	slices.SortFunc(ready, func(a, b *BackendOf) int {
		return cmp.Or(DrainedLast(v.NodeByID(a.OnDrained), v.NodeByID(b.OnDrained)), cmp.Compare(a.OnDrained, b.OnDrained))
	})
	servedBy := map[use]NodeID{} // the first in that order; empty: no drained node
	for _, b := range ready {
		needed := b.OnDrained == ""
		for _, u := range uses(b) {
			if _, served := servedBy[u]; !served {
				servedBy[u] = b.OnDrained
			}
			needed = needed || servedBy[u] == b.OnDrained
		}
		if !needed {
			b.Ready, b.Draining, b.Why = false, true, v.NodeByID(b.OnDrained).Name+" is drained"
		}
	}
	for i := range sv.Backends {
		if b := &sv.Backends[i]; b.Draining && v.NodeByID(b.OnDrained).DrainEnded() {
			b.Draining, b.Failed = false, true
		}
	}
}
