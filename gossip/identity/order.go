package identity

import (
	"crypto/ed25519"
	"slices"

	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// Order announces a new secret: the node on which an operator began the rotation
// signs which nodes are to get it. A node takes no new secret from another one without
// an order, and hands it only to the members that the order names. So the old secret
// alone does not give access to the new one, not even to a node that joins during the rotation.
type Order struct {
	Cluster string         `cbor:"1,keyasint" json:"cluster"`
	Print   string         `cbor:"2,keyasint" json:"print"` // of the new secret
	Members []state.NodeID `cbor:"3,keyasint" json:"members"`
	Key     []byte         `cbor:"4,keyasint" json:"key"` // public, of the signer
	Sig     []byte         `cbor:"5,keyasint" json:"sig"`
}

func (o *Order) statement() []byte {
	return wire.Statement("nodenet rotation v1", o.Cluster, o.Print, o.Members)
}

// Has reports whether a node is to get the secret. A nil order names nobody.
func (o *Order) Has(id state.NodeID) bool { return o != nil && slices.Contains(o.Members, id) }

// SignOrder signs which nodes of a cluster are to get the secret with a fingerprint.
func (id *Identity) SignOrder(cluster, print string, members []state.NodeID) *Order {
	o := &Order{Cluster: cluster, Print: print, Members: members, Key: id.Public()}
	o.Sig = ed25519.Sign(id.Key, o.statement())
	return o
}

// Signed reports whether the order is for that cluster and secret, and signed with its Key. A nil order is not.
func (o *Order) Signed(cluster, print string) bool {
	return o != nil && len(o.Key) == ed25519.PublicKeySize && o.Print == print && o.Cluster == cluster &&
		ed25519.Verify(o.Key, o.statement(), o.Sig)
}
