package gossip

import (
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"nodenet/internal/state"
)

// order announces a new secret: the node on which an operator began the rotation
// signs which nodes are to get it. A node takes no new secret from another one without
// an order, and hands it only to the members that the order names. So the old secret
// alone does not give access to the new one, not even to a node that joins during the rotation.
type order struct {
	Cluster string         `cbor:"1,keyasint" json:"cluster"`
	Print   string         `cbor:"2,keyasint" json:"print"` // of the new secret
	Members []state.NodeID `cbor:"3,keyasint" json:"members"`
	Key     []byte         `cbor:"4,keyasint" json:"key"` // public, of the signer
	Sig     []byte         `cbor:"5,keyasint" json:"sig"`
}

func (o *order) statement() []byte {
	return statement("nodenet rotation v1", o.Cluster, o.Print, o.Members)
}

// has reports whether a node is to get the secret. A nil order names nobody.
func (o *order) has(id state.NodeID) bool { return o != nil && slices.Contains(o.Members, id) }

// order signs which nodes are to get a new secret.
func (g *Gossip) order(print string, members []state.NodeID) *order {
	o := &order{Cluster: g.Cluster().ID, Print: print, Members: members, Key: g.o.Identity.Public()}
	o.Sig = ed25519.Sign(g.o.Identity.Key, o.statement())
	return o
}

// verifyOrder reports why a new secret from another node is not taken.
func (g *Gossip) verifyOrder(o *order, print string) error {
	switch {
	case o == nil || len(o.Key) != ed25519.PublicKeySize || o.Print != print || o.Cluster != g.Cluster().ID ||
		!ed25519.Verify(o.Key, o.statement(), o.Sig):
		return errors.New("no node has signed for the new secret")
	case !o.has(g.self):
		return errors.New("the rotation leaves this node out")
	}
	if by := state.NodeIDFromKey(o.Key); by != g.self && !g.isNode(by) {
		return fmt.Errorf("node %s has signed for the new secret, and is not a member", by.Short())
	}
	return nil
}

// authorize reports why another node may not carry out a step. To go on with a
// rotation it has to hold the new secret; any member may drop one that is not used.
func (g *Gossip) authorize(from state.NodeID, q *secretAsk) error {
	if from == g.self {
		return nil
	}
	switch q.Op {
	case opAdd:
		return g.verifyOrder(q.Order, q.Print)
	case opUse, opRetire:
		// One that is not held here is refused with a better reason.
		if s := g.secrets.Load().find(q.Print); s != nil &&
			!hmac.Equal(q.Proof, secretProof(s, []byte(q.Op), from, g.self)) {
			return fmt.Errorf("the sender does not hold secret %s", printable(q.Print))
		}
	case opAbort:
		if !g.isNode(from) {
			return errors.New("only a node with a record of its own drops a secret")
		}
	case opFetch:
		return errors.New("a secret is not handed out on request")
	}
	return nil
}

// proves asks a node to prove that it holds a secret.
func (g *Gossip) proves(ctx context.Context, id state.NodeID, secret []byte) (bool, error) {
	nonce := make([]byte, 16)
	rand.Read(nonce) // never fails, see crypto/rand
	a, err := g.askSecret(ctx, id, secretAsk{Op: opProve, Print: Fingerprint(secret), Nonce: nonce})
	if err != nil {
		return false, err
	}
	return hmac.Equal(a.Proof, secretProof(secret, nonce, g.self, id)), nil
}
