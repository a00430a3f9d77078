package certs

import (
	"context"
	"strings"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/state"
)

// lockName is the value that names the node that orders certificates. There is one lock
// for all host names, so that one order is made at a time.
const lockName = "lock"

// settleWait is how long the lock has to be undisputed. Records reach all nodes within
// that time, and of two that lock at once the later one has it everywhere.
const settleWait = time.Second

// lockPatience is how long the chosen node waits for the lock of another one that is alive. That one only finishes
// an order. If it is not done by then, a second order does less harm than none.
const lockPatience = time.Minute

func (c *Certs) lockHolder() state.NodeID { return state.NodeID(c.vault.read()[lockName]) }

// lock reports whether this node may order now.
func (c *Certs) lock(ctx context.Context) (bool, error) {
	holder, o := c.lockHolder(), &c.orders
	if n := c.Store.Snapshot().View().NodeByID(holder); n != nil && !n.Self && n.Available() {
		if o.holder != holder {
			o.holder, o.waitSince = holder, c.Now()
		}
		if c.Now().Sub(o.waitSince) < lockPatience {
			return false, nil
		}
		c.Log.Warn("the lock for orders of certificates is taken over", "from", n.Name)
	}
	o.holder = ""
	if err := c.vault.write(ctx, map[string][]byte{lockName: []byte(c.Self)}); err != nil {
		return false, err
	}
	if err := c.dropChallenges(ctx); err != nil {
		return false, err
	}
	return backoff.Sleep(ctx, c.settle) && c.lockHolder() == c.Self, nil
}

// dropChallenges removes all, those of a node that died while it ordered too: the next authority
// that asks would get their answer.
func (c *Certs) dropChallenges(ctx context.Context) error {
	return c.vault.remove(ctx, func(name string) bool { return strings.Contains(name, challengeTokens) })
}

// unlock lets the next node order if this one has the lock, even when ctx has ended.
func (c *Certs) unlock(ctx context.Context) {
	if c.lockHolder() != c.Self {
		return
	}
	if err := c.vault.write(context.WithoutCancel(ctx), map[string][]byte{lockName: nil}); err != nil {
		c.Log.Warn("the lock for orders of certificates is not released yet", "err", err)
	}
}
