package rotation

import (
	"context"
	"slices"

	"nodenet/gossip/identity"
	"nodenet/internal/base/reconcile"
)

// Run keeps a node that missed something of a rotation from staying
// behind, and notices a secret file that was changed.
func (k *Keeper) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-k.o.Named:
	}
	k.mu.Lock()
	if err := k.install(k.Held().Keyring); err != nil {
		k.log.Error("keyring not saved", "err", err)
	}
	k.mu.Unlock()
	for {
		k.mu.Lock()
		k.readSecretFile()
		k.mu.Unlock()
		wait := 2 * k.o.Tick
		if k.Held().Settled() {
			k.o.Settled(ctx)
			wait = 5 * k.o.Tick
		} else {
			k.follow(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-reconcile.Beat(wait):
		case <-k.wake:
		}
	}
}

// follow compares what this node holds with those it is connected to.
func (k *Keeper) follow(ctx context.Context) {
	for _, p := range k.o.Peers() {
		a, err := k.Ask(ctx, p.ID, Request{Op: OpState})
		if err != nil {
			continue // it may be older than this, or just gone
		}
		switch q := lagging(k.Held().Keyring, a); q.Op {
		case "":
		case OpAdd:
			if q.Order = k.Held().Order; !q.Order.Has(p.ID) {
				continue
			}
			if _, err := k.Ask(ctx, p.ID, q); err == nil {
				k.log.Info("handed the new secret to a node that missed it", "peer", p.Name, "secret", q.Print)
			}
		default:
			if proved, err := k.Proves(ctx, p.ID, k.Held().Find(q.Print)); err != nil || !proved {
				continue // it says so only
			}
			if _, err := k.Ask(ctx, k.self, q); err != nil {
				k.log.Error("rotation not followed", "peer", p.Name, "err", err)
			}
		}
	}
}

// lagging says what a peer's state asks of this node (use, retire), or of the
// peer (add); an empty Op: nothing. Only what was decided is followed: that a
// new secret is held says nothing yet.
func lagging(r identity.Keyring, peer *Answer) Request {
	primary, next := identity.Fingerprint(r.Primary), identity.Fingerprint(r.Next)
	prev := identity.Fingerprint(r.Previous)
	switch {
	case next != "" && peer.Primary == next:
		return Request{Op: OpUse, Print: next}
	case prev != "" && peer.Primary == primary && slices.Contains(peer.Retired, prev):
		return Request{Op: OpRetire, Print: primary, OldCA: identity.CAOf(r.Previous)}
	case prev != "" && peer.Primary == prev && peer.Next == "" && peer.Previous == "":
		return Request{Op: OpAdd, Print: primary, Secret: r.Primary}
	}
	return Request{}
}
