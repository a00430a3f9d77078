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
)

// TrustModeID is the ID of the cluster's one record of that kind.
var TrustModeID = ID{Class: Cluster, Kind: KindTrustMode, Key: "cluster"}

// TrustMode says whether the cluster is closed to untrusted clients. A cluster that an earlier release created has no
// such record, and is open.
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
	Chosen bool        // there is a TrustMode
	Rules  []TrustRule // sorted by key
	// Pins are the nodes of the rules that have a pin, by TrustRule.Key.
	Pins map[string]NodeID
}

// Equal reports whether both are the same.
func (t *Trust) Equal(o *Trust) bool {
	return t.Closed == o.Closed && t.Chosen == o.Chosen && slices.Equal(t.Rules, o.Rules) && maps.Equal(t.Pins, o.Pins)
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
	return Trust{Chosen: chosen, Closed: chosen && (!valid || m.Closed)}
}

func trustChanged(d *derivation, _ edit) { d.dirty.trust = true }

func (d *derivation) trustStep() {
	if !d.dirty.trust {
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
