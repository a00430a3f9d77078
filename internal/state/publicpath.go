package state

import (
	"cmp"
	"net/netip"
	"slices"
)

// The path between two members is public if either has a public underlay address. The cluster then turns encryption on.
// Until that carries the traffic, or the operator chooses `encryption off`, such a path is in one of two states:
//
//	both ends have Node.PlainPaths   it was in use before, and stays in use
//	otherwise                        it is new, and carries no workload's packet

// IsPublic reports whether the internet routes an address.
func IsPublic(a netip.Addr) bool { return a.IsGlobalUnicast() && !OfSite(a) }

// UnderlayAddr returns the address at which the node gets unencrypted packets of workloads.
func (n *Node) UnderlayAddr() netip.Addr { return cmp.Or(n.Underlay, n.Advertise) }

// encryptsPublicPaths is false for a node of the baseline.
func (n *Node) encryptsPublicPaths() bool { return slices.Contains(n.Features, FeatureClosedByDefault) }

func (n *Node) keepsPlainPaths() bool { return n.PlainPaths || !n.encryptsPublicPaths() }

// Declined reports whether the operator has chosen `encryption off`. A failed trial is no choice.
func (e Encryption) Declined() bool { return e.Range.IsValid() && !e.Wanted && e.Failure == "" }

// ownRecord returns this node's record; zero: it has none yet.
func (v *View) ownRecord() *Node {
	if self := v.NodeByID(v.Self); self != nil {
		return &self.Node
	}
	return new(Node)
}

// IsPublicPath reports whether the path from this node to another member is public.
func (v *View) IsPublicPath(to *NodeView) bool {
	return !to.Self && (IsPublic(to.UnderlayAddr()) || IsPublic(v.ownRecord().UnderlayAddr()))
}

// HasPublicPath reports whether any path between members is public. If so, every member is at an end of one.
func (v *View) HasPublicPath() bool {
	for i := range v.Nodes {
		if IsPublic(v.Nodes[i].UnderlayAddr()) {
			return len(v.Nodes) > 1
		}
	}
	return false
}

// RequiresEncryption reports whether the cluster turns encryption on by itself.
func (v *View) RequiresEncryption() bool {
	return !v.Trust.Mixed && !v.Encryption.Declined() && v.HasPublicPath()
}

// EncryptedOnly reports whether workloads' packets must not go to a member unencrypted. Both ends get the same result.
func (v *View) EncryptedOnly(to *NodeView) bool {
	if !v.IsPublicPath(to) || v.Encryption.Declined() {
		return false
	}
	return !to.keepsPlainPaths() || !v.ownRecord().keepsPlainPaths()
}

// AwaitsEncryption reports whether a network's packets for a member are refused until encryption carries them.
func (v *View) AwaitsEncryption(n *NetworkView, to *NodeView) bool {
	return n.Phase < PhaseCarry && v.EncryptedOnly(to) && Encryptable(&n.Network)
}

// PlainPaths returns the value of Node.PlainPaths for this node's next record. At the first start after an upgrade,
// the view still has the record of the baseline.
func (v *View) PlainPaths() bool {
	self, e := v.NodeByID(v.Self), v.Encryption
	if self == nil || e.Wanted && e.Phase == PhaseOn || !v.HasPublicPath() {
		return false
	}
	return self.keepsPlainPaths() || v.Trust.Mixed || e.Declined()
}
