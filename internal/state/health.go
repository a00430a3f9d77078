package state

import (
	"fmt"

	"nodenet/spec"
)

// KindHealth: value Health; "<namespace>/<service>/" and then, in class Owner (of
// the backend's node) the endpoint's ID, in class Cluster BackendOf.Key.
const KindHealth Kind = "health"

// Health is the result of a service's check of one backend, written when it
// changes. Of an endpoint it is its own node's record, with the endpoint's ID
// in the key; where its node is suspect another node keeps one for the whole
// cluster, and so does the node that checks an explicit backend, with BackendOf.Key
// in the key. See View.healthRecord for which of them counts.
type Health struct {
	OK    bool      `json:"ok" cbor:"1,keyasint"`
	Why   string    `json:"why,omitempty" cbor:"2,keyasint,omitempty"`
	Since spec.Time `json:"since,omitzero" cbor:"3,keyasint,omitempty"`
	// Step is how many eighths of its share the backend has while it starts
	// slowly, 1 to 7; 0: all. Time goes into records only so, that all nodes
	// and both DNS and balancer see one step at one revision.
	Step uint8 `json:"step,omitempty" cbor:"4,keyasint,omitempty"`
}

// Validate implements value.
func (h *Health) Validate() error {
	if h.Step >= Steps {
		return fmt.Errorf("step %d: want 0 to %d", h.Step, Steps-1)
	}
	return nil
}

// checked applies to a backend the result of its check, and how far it is in its
// slow start.
func (d *derivation) checked(sv *ServiceView, b *BackendOf) {
	if sv.Probe == nil && sv.SlowStart == 0 {
		return
	}
	h, by := d.View.healthRecord(d.sn, sv.Key(), b)
	b.By = by
	if sv.SlowStart > 0 {
		// The node that checks it writes a record at once. Until then, the first step.
		b.Step = 1
		if h != nil {
			b.Step = h.Step
		}
	}
	if sv.Probe == nil || h == nil || h.OK || !b.Ready {
		return
	}
	b.Ready, b.Why = false, h.Why
	// A node that looks from afar cannot tell a dead backend from a path that
	// is cut for it alone: flows stay.
	b.Failed = by == "" || b.Node == ""
}

// healthRecord returns the result that counts for a backend of a service, or
// nil, and the node whose it is if that is not the backend's own.
//
//   - An endpoint: the record of its own node. While that node is suspect, or
//     dead and not yet out, the record of the stand-in checker counts, where there
//     is one.
//   - An explicit backend has no node: the record of the node that checks it counts.
func (v *View) healthRecord(sn *Snapshot, service string, b *BackendOf) (*Health, NodeID) {
	if n := v.NodeByID(b.Node); b.Node == "" || n != nil && (n.State == Suspect || n.State == Dead) {
		r := sn.tables.get(ID{Class: Cluster, Kind: KindHealth, Key: service + "/" + b.Key})
		if h, ok := valueOf[Health](r); ok {
			return h, r.Version.Node
		}
	}
	if b.Node == "" {
		return nil, ""
	}
	h, _ := Lookup[Health](sn, ID{Class: Owner, Kind: KindHealth, Owner: b.Node, Key: service + "/" + b.Endpoint})
	return h, ""
}

// HealthOf returns what counts of the checks of a backend, or nil before its
// first record. The snapshot must be the view's.
func (v *View) HealthOf(sn *Snapshot, s *ServiceView, b *BackendOf) *Health {
	h, _ := v.healthRecord(sn, s.Key(), b)
	return h
}
