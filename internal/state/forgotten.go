package state

import (
	"math"

	"nodenet/spec"
)

// KindForgotten: class Cluster, key the node's ID, value Forgotten.
const KindForgotten Kind = "forgotten"

// Forgotten records that a node was given up: its address ranges have another
// owner, and its records up to Epoch no longer count. A node that comes back
// writes with a higher epoch, and these records count. One
// Cluster record a node, key: its ID.
type Forgotten struct {
	By    NodeID    `json:"by" cbor:"1,keyasint"`
	At    spec.Time `json:"at" cbor:"2,keyasint"`
	Epoch uint64    `json:"epoch" cbor:"3,keyasint"` // the highest that anybody knew of
	Name  string    `json:"name,omitempty" cbor:"4,keyasint,omitempty"`
	// Forced: without the consent of a majority.
	Forced bool `json:"forced,omitempty" cbor:"5,keyasint,omitempty"`
	// Expired: the node's records are dropped; see ExpireForgotten.
	Expired bool `json:"-" cbor:"6,keyasint,omitempty"`
}

// Validate implements value.
func (f *Forgotten) Validate() error { return nil }

func forgottenChanged(d *derivation, e edit) {
	id := NodeID(e.new.ID.Key)
	d.dirty.forgotten, d.dirty.ownership = true, true
	d.dirty.nodes[id], d.dirty.owners[id] = true, true
}

// Gone finds the records that no longer count because their node was forgotten or evicted.
// This node's own records always count: it knows which of them it still uses. The
// zero value finds none. It is immutable.
type Gone struct {
	epochs map[NodeID]uint64
	nodes  map[NodeID]bool // not back yet
}

// Gone returns what the forgotten and evicted nodes have left behind.
func (sn *Snapshot) Gone() Gone {
	var g Gone
	for r, f := range Claims[Forgotten](sn) {
		if g.epochs == nil {
			g.epochs, g.nodes = map[NodeID]uint64{}, map[NodeID]bool{}
		}
		id := NodeID(r.ID.Key)
		if id == sn.self {
			continue
		}
		g.epochs[id] = f.Epoch
		n, ok := sn.Get(SelfID(id))
		g.nodes[id] = !ok || n.Version.Epoch <= f.Epoch
	}
	for r := range Claims[Evicted](sn) {
		if id := NodeID(r.ID.Key); id != sn.self {
			if g.epochs == nil {
				g.epochs, g.nodes = map[NodeID]uint64{}, map[NodeID]bool{}
			}
			g.epochs[id], g.nodes[id] = math.MaxUint64, true
		}
	}
	return g
}

// HasLeft reports whether a node has announced that it leaves for good.
func (sn *Snapshot) HasLeft(id NodeID) bool {
	n, ok := Lookup[Node](sn, SelfID(id))
	return ok && n.Left
}

// WasForgotten returns the highest epoch in which what this node wrote does
// not count for others, 0 when it was never forgotten.
func (sn *Snapshot) WasForgotten() uint64 {
	f, ok := Lookup[Forgotten](sn, ID{Class: Cluster, Kind: KindForgotten, Key: string(sn.self)})
	if !ok {
		return 0
	}
	return f.Epoch
}

// Node reports that a node is evicted, or forgotten and has not come back.
func (g Gone) Node(id NodeID) bool { return g.nodes[id] }

// Record reports that an owner-scoped record was written before its node was
// forgotten. A node that comes back writes those again that it may keep.
func (g Gone) Record(r *Record) bool {
	if r.ID.Class != Owner {
		return false
	}
	e, ok := g.epochs[r.ID.Owner]
	return ok && r.Version.Epoch <= e
}
