package gossip

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"errors"
	"fmt"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// order signs which nodes are to get a new secret.
func (g *Gossip) order(print string, members []state.NodeID) *identity.Order {
	return g.o.Identity.SignOrder(g.Cluster().ID, print, members)
}

// verifyOrder reports why a new secret from another node is not taken.
func (g *Gossip) verifyOrder(o *identity.Order, print string) error {
	switch {
	case !o.Signed(g.Cluster().ID, print):
		return errors.New("no node has signed for the new secret")
	case !o.Has(g.self):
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
		if s := g.secrets.Load().Find(q.Print); s != nil &&
			!hmac.Equal(q.Proof, identity.Proof(s, []byte(q.Op), from, g.self)) {
			return fmt.Errorf("the sender does not hold secret %s", wire.Printable(q.Print))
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
	a, err := g.askSecret(ctx, id, secretAsk{Op: opProve, Print: identity.Fingerprint(secret), Nonce: nonce})
	if err != nil {
		return false, err
	}
	return hmac.Equal(a.Proof, identity.Proof(secret, nonce, g.self, id)), nil
}
