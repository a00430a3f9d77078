package certs

import (
	"context"
	"strings"
	"time"

	"nodenet/internal/state"
)

// lockName is the value that names the node that orders certificates. There is one lock
// for all host names, so that one order is made at a time.
const lockName = "lock"

// settleWait is how long the lock has to be undisputed. Records reach all nodes within
// that time, and of two that lock at once the later one has it everywhere.
const settleWait = time.Second

// lock returns once this node may order. The lock ends with the life of its node.
func (c *Certs) lock(ctx context.Context) error {
	for {
		holder := state.NodeID(c.vault.read()[lockName])
		n := c.Store.Snapshot().View().NodeByID(holder)
		if holder == "" || holder == c.Self || n == nil || !n.Available() {
			if err := c.vault.write(ctx, lockName, []byte(c.Self), nil); err != nil {
				return err
			}
			if err := c.dropChallenges(ctx); err != nil {
				return err
			}
		}
		select {
		case <-time.After(c.settle):
		case <-ctx.Done():
			return ctx.Err()
		}
		if state.NodeID(c.vault.read()[lockName]) == c.Self {
			return nil
		}
	}
}

// dropChallenges removes those of a node that died while it ordered: the next authority
// that asks would get their answer.
func (c *Certs) dropChallenges(ctx context.Context) error {
	return c.vault.remove(ctx, func(name string) bool { return strings.Contains(name, challengeTokens) })
}

// unlock lets the next node order, even when ctx has ended.
func (c *Certs) unlock(ctx context.Context) {
	_, err := c.Store.Write(context.WithoutCancel(ctx), func(*state.Snapshot) ([]state.Op, error) {
		if state.NodeID(c.vault.read()[lockName]) != c.Self {
			return nil, nil
		}
		return []state.Op{state.Del(state.Cluster, state.KindSealed, lockName)}, nil
	})
	if err != nil {
		c.Log.Warn("the lock for orders of certificates stays until this node ends or orders again", "err", err)
	}
}
