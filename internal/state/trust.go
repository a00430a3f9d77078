package state

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/spec"
	"nodenet/spec/word"
)

const (
	// KindTrustMode: class Cluster, key "cluster", value TrustMode. It is never deleted.
	KindTrustMode Kind = "trust-mode"
	// KindTrustRule: class Cluster, key TrustRule.Key, value TrustRule.
	KindTrustRule Kind = "trust-rule"
	// KindTrustDefaults: class Cluster, key "cluster", value TrustDefaults. It is never deleted.
	KindTrustDefaults Kind = "trust-defaults"
)

// FeatureClosedByDefault is that of the nodes that grant routed access only by name, and encrypt public paths.
const FeatureClosedByDefault = "closed-by-default"

// TrustDefaultsID is the ID of the cluster's one record of that kind.
var TrustDefaultsID = ID{Class: Cluster, Kind: KindTrustDefaults, Key: "cluster"}

// TrustDefaults records that all members have had FeatureClosedByDefault. An older node that joins later therefore opens
// nothing on the others.
type TrustDefaults struct {
	// KeepEstablished is Trust.KeepEstablished.
	KeepEstablished bool `json:"keepEstablished,omitempty" cbor:"1,keyasint,omitempty"`
}

// Key returns the record key.
func (*TrustDefaults) Key() string { return TrustDefaultsID.Key }

// Validate implements value.
func (*TrustDefaults) Validate() error { return nil }

// TrustModeID is the ID of the cluster's one record of that kind.
var TrustModeID = ID{Class: Cluster, Kind: KindTrustMode, Key: "cluster"}

// TrustMode says whether the cluster is closed to untrusted clients. A cluster from before 0.2.0 may have no such
// record. It is open until its last node has FeatureClosedByDefault.
type TrustMode struct {
	Closed bool `json:"closed" cbor:"1,keyasint,omitempty"`
	// Initial is set until an operator chooses a mode. A node of the baseline reads it.
	Initial bool `json:"initial,omitempty" cbor:"2,keyasint,omitempty"`
}

// Key returns the record key.
func (*TrustMode) Key() string { return TrustModeID.Key }

// Validate implements value.
func (*TrustMode) Validate() error { return nil }

// TrustRule trusts the clients in a prefix, or withdraws the trust.
type TrustRule struct {
	Prefix netip.Prefix `json:"prefix" cbor:"1,keyasint"`
	Deny   bool         `json:"deny,omitempty" cbor:"2,keyasint,omitempty"`
	Node   string       `json:"node,omitempty" cbor:"3,keyasint,omitempty"` // by name, see Pin; empty: all nodes
}

// Key returns the record key: PREFIX or PREFIX@NODE.
func (r *TrustRule) Key() string {
	if r.Node == "" {
		return r.Prefix.String()
	}
	return r.Prefix.String() + "@" + r.Node
}

// ID returns that of the rule's record.
func (r *TrustRule) ID() ID { return ID{Class: Cluster, Kind: KindTrustRule, Key: r.Key()} }

// Validate implements value.
func (r *TrustRule) Validate() error {
	switch {
	case !r.Prefix.IsValid() || !word.IsPlain(r.Prefix.Addr()):
		return errors.New("no valid prefix: write one such as 192.168.2.0/24")
	case r.Prefix != r.Prefix.Masked():
		return fmt.Errorf("%s has host bits: write %s for the subnet, or %s for one client", r.Prefix, r.Prefix.Masked(),
			r.Prefix.Addr())
	case r.Node != "" && !word.IsLabel(r.Node):
		return fmt.Errorf("node %q: not the name of a node", r.Node)
	}
	return nil
}

// Trust is the cluster's mode with its rules. Package access derives a node's trusted clients from it.
type Trust struct {
	Closed bool
	Chosen bool // there is a TrustMode
	// Mixed is set until the last node of the baseline is upgraded. The wider defaults of that release apply meanwhile.
	Mixed bool
	// KeepEstablished lets the connections go on that those defaults have admitted, until an operator withdraws trust.
	KeepEstablished bool
	Rules           []TrustRule // sorted by key
	// Pins are the nodes of the rules that have a pin, by TrustRule.Key.
	Pins map[string]NodeID
}

// Equal reports whether both are the same.
func (t *Trust) Equal(o *Trust) bool {
	return t.Closed == o.Closed && t.Chosen == o.Chosen && t.Mixed == o.Mixed && t.KeepEstablished == o.KeepEstablished &&
		slices.Equal(t.Rules, o.Rules) && maps.Equal(t.Pins, o.Pins)
}

// BeforeUpgrade returns the trust that applied while the cluster was mixed.
func (t Trust) BeforeUpgrade() Trust {
	t.Mixed = true
	t.Closed = t.Closed && t.Chosen
	return t
}

// Applies reports whether a rule is for the node with an ID and one of some names. A rule that denies also applies to
// any other node that takes its name, since that is usually the replacement of the first.
func (t *Trust) Applies(r *TrustRule, id NodeID, names ...string) bool {
	node, pinned := t.Pins[r.Key()]
	return r.Node == "" || pinned && node == id || (!pinned || r.Deny) && slices.Contains(names, r.Node)
}

// Private reports whether a route serves only trusted clients.
func (t Trust) Private(r *spec.IngressRoute) bool {
	return r.Private || t.Closed && !r.Public && r.LocalUse()
}

// trustMode returns a Trust without rules. A record that cannot be read counts as closed.
func (sn *Snapshot) trustMode() Trust {
	r := sn.tables.get(TrustModeID)
	m, valid := valueOf[TrustMode](r)
	chosen := r != nil && !r.Deleted
	t := Trust{Chosen: chosen, Closed: !chosen || !valid || m.Closed}
	if sn.Has(TrustDefaultsID) {
		defaults, valid := Lookup[TrustDefaults](sn, TrustDefaultsID)
		t.KeepEstablished = valid && defaults.KeepEstablished
		return t
	}
	if len(sn.Lacking(FeatureClosedByDefault)) > 0 {
		return t.BeforeUpgrade()
	}
	t.KeepEstablished = true
	return t
}

func trustChanged(d *derivation, _ edit) { d.dirty.trust = true }

// membersChangeTrust reports whether the members' features give another Trust. They decide only until the record of
// TrustDefaults exists. Meanwhile they set one of Mixed and KeepEstablished.
func (d *derivation) membersChangeTrust() bool {
	if d.sn.Has(TrustDefaultsID) {
		return false
	}
	if len(d.sn.Lacking(FeatureClosedByDefault)) > 0 {
		return !d.Trust.Mixed
	}
	return !d.Trust.KeepEstablished
}

func (d *derivation) trustStep() {
	if !d.dirty.trust && !d.membersChangeTrust() {
		return
	}
	d.Trust = d.sn.trustMode()
	for _, r := range allOf[TrustRule](d.sn) {
		d.Trust.Rules = append(d.Trust.Rules, *r)
		if id, pinned := d.Pins[r.Ref().Key()]; pinned {
			if d.Trust.Pins == nil {
				d.Trust.Pins = map[string]NodeID{}
			}
			d.Trust.Pins[r.Key()] = id
		}
	}
}
