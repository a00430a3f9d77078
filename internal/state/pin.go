package state

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// Settings name nodes, but a name can change or pass to another machine. So each such setting has a pin: the ID of the
// node that had the name when the setting was written. Pins are records of their own, so they also serve the settings
// of Nodefiles and of earlier releases. Until a setting has its pin, the name decides.

// KindPin: class Cluster, key NodeRef.Key, value Pin.
const KindPin Kind = "pin"

// Pin names the node that a setting means.
type Pin struct {
	Node NodeID `json:"node" cbor:"1,keyasint,omitempty"` // empty: none had the name, and no later one inherits the setting
}

// Validate implements value.
func (p *Pin) Validate() error {
	if p.Node != "" && !p.Node.Valid() {
		return fmt.Errorf("node %q: not the ID of a node", p.Node)
	}
	return nil
}

// NodeRef is the name of a node in a setting.
type NodeRef struct {
	Setting string // it is part of a record's key, and never changes its form
	Name    string
}

// Key returns the key of the setting's pin.
func (r NodeRef) Key() string { return r.Setting + "@" + r.Name }

// PinTo returns the op that makes the setting mean a node.
func (r NodeRef) PinTo(id NodeID) Op { return Put(Cluster, KindPin, r.Key(), Pin{Node: id}) }

// Ref returns the rule's reference to its node.
func (r *TrustRule) Ref() NodeRef { return NodeRef{"trust " + r.Prefix.String(), r.Node} }

// BackendRef returns the reference of a backend to a node at its site. service is a key.
func BackendRef(service string, addr netip.Addr, via string) NodeRef {
	return NodeRef{"service " + service + " backend " + addr.String(), via}
}

// LANRef returns the reference of a device's grant to a node at the LAN's site.
func LANRef(device string, lan spec.SitePrefix) NodeRef {
	return NodeRef{"device " + device + " lan " + lan.Prefix.String(), lan.Via}
}

// ExitRef returns the reference of a device to its exit node.
func ExitRef(device, node string) NodeRef { return NodeRef{"device " + device + " exit_node", node} }

// PublishRef returns the reference of a file's published port to its node.
func PublishRef(p *spec.NodePublish) NodeRef { return NodeRef{"publish " + p.Publish.Key(), p.Node} }

// GrantRefs returns the references in the grants of a device.
func GrantRefs(device string, g spec.DeviceGrants) []NodeRef {
	refs := []NodeRef{ExitRef(device, g.ExitNode)}
	for _, lan := range g.LANs {
		refs = append(refs, LANRef(device, lan))
	}
	return slices.DeleteFunc(refs, func(r NodeRef) bool { return r.Name == "" })
}

// NodeCalled returns the member with a name, or nil. A reinstalled machine has the name of its dead predecessor.
func (v *View) NodeCalled(name string) (found *NodeView) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Name == name && (found == nil || n.State.Living()) {
			found = n
		}
	}
	return found
}

// NodeOf returns the member that a setting means, or nil.
func (v *View) NodeOf(ref NodeRef) *NodeView {
	if id, pinned := v.Pins[ref.Key()]; pinned {
		return v.NodeByID(id)
	}
	return v.NodeCalled(ref.Name)
}

// NoNode says why NodeOf finds none.
func (v *View) NoNode(ref NodeRef) string {
	if v.NodeOf(ref) == nil && v.NodeCalled(ref.Name) != nil {
		return fmt.Sprintf("it was written for an earlier node called %s", ref.Name)
	}
	return fmt.Sprintf("its node %s is no member of the cluster", ref.Name)
}

// Repin returns the ops by which the settings of a command mean the nodes that have their names now.
func (v *View) Repin(refs ...NodeRef) (ops []Op) {
	for _, ref := range refs {
		if n := v.NodeCalled(ref.Name); ref.Name != "" && n != nil {
			ops = append(ops, ref.PinTo(n.ID))
		}
	}
	return ops
}

func pinChanged(d *derivation, _ edit) { d.dirty.pins = true }

func (d *derivation) pinsStep() {
	if !d.dirty.pins {
		return
	}
	d.Pins = nil
	for r, p := range Claims[Pin](d.sn) {
		if d.Pins == nil {
			d.Pins = map[string]NodeID{}
		}
		d.Pins[r.ID.Key] = p.Node
	}
	d.dirty.trust = true
	d.dirty.devices = true
	for key := range d.sited.all() {
		d.dirty.services[key] = true
	}
}
