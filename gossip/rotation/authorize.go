package rotation

import (
	"crypto/hmac"
	"errors"
	"fmt"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// order signs which nodes are to get a new secret.
func (k *Keeper) order(print string, members []state.NodeID) *identity.Order {
	return k.o.Identity.SignOrder(k.o.ClusterID(), print, members)
}

// verifyOrder reports why a new secret from another node is not taken.
func (k *Keeper) verifyOrder(o *identity.Order, print string) error {
	switch {
	case !o.Signed(k.o.ClusterID(), print):
		return errors.New("no node has signed for the new secret")
	case !o.Has(k.self):
		return errors.New("the rotation leaves this node out")
	}
	if by := state.NodeIDFromKey(o.Key); by != k.self && !k.isNode(by) {
		return fmt.Errorf("node %s has signed for the new secret, and is not a member", by.Short())
	}
	return nil
}

// authorize reports why another node may not carry out a step. To go on with a
// rotation it has to hold the new secret; any member may drop one that is not used.
func (k *Keeper) authorize(from state.NodeID, q *Request) error {
	if from == k.self {
		return nil
	}
	switch q.Op {
	case OpAdd:
		return k.verifyOrder(q.Order, q.Print)
	case OpUse, OpRetire:
		// One that is not held here is refused with a better reason.
		if s := k.Held().Find(q.Print); s != nil &&
			!hmac.Equal(q.Proof, identity.Proof(s, []byte(q.Op), from, k.self)) {
			return fmt.Errorf("the sender does not hold secret %s", wire.Printable(q.Print))
		}
	case OpAbort:
		if !k.isNode(from) {
			return errors.New("only a node with a record of its own drops a secret")
		}
	case OpFetch:
		return errors.New("a secret is not handed out on request")
	}
	return nil
}

// isNode says whether a node has a record and has neither left nor been
// forgotten.
func (k *Keeper) isNode(id state.NodeID) bool {
	sn := k.o.Store.Snapshot()
	n, ok := state.Lookup[state.Node](sn, state.SelfID(id))
	return ok && !n.Left && !sn.Gone().Node(id)
}
