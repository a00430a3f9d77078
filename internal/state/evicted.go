package state

import "nodenet/spec"

// KindEvicted: class Cluster, key the node's ID, value Evicted.
const KindEvicted Kind = "evicted"

// Evicted shuts a node out: the others refuse its connections, and nothing that it wrote
// counts. It lasts until the record is deleted. One Cluster record a node, key: its ID.
type Evicted struct {
	By   NodeID    `json:"by" cbor:"1,keyasint"`
	At   spec.Time `json:"at" cbor:"2,keyasint"`
	Name string    `json:"name,omitempty" cbor:"3,keyasint,omitempty"`
}

// Validate implements value.
func (e *Evicted) Validate() error { return nil }

// EvictedID is the ID of the record that shuts a node out.
func EvictedID(id NodeID) ID { return ID{Class: Cluster, Kind: KindEvicted, Key: string(id)} }
