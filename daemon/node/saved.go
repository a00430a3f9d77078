package node

import (
	"context"
	"time"

	"nodenet/internal/state"
)

// bootWait bounds how long a start waits for the saved state to be served before it
// contacts other nodes. That takes a few tens of milliseconds; a problem with the kernel
// or a port must not keep the node out of its cluster.
const bootWait = 500 * time.Millisecond

// saved reports whether the tables contain this node's own record, and so the state that
// it served when it last ran.
func (n *Node) saved() bool {
	return n.Store.Snapshot().Has(state.SelfID(n.Self))
}

// afterSaved delays run until overlay, balancer and DNS have applied the saved state.
// After a power cut every node of a cluster starts at once: names, routes and VIPs come
// first, handshakes and tables of others after them.
func (n *Node) afterSaved(run func(context.Context) error) func(context.Context) error {
	if !n.saved() {
		return run
	}
	rev := n.Store.Snapshot().Rev()
	return func(ctx context.Context) error {
		if n.Settled(ctx, rev, bootWait) {
			n.Log.Info("the saved state is served", "rev", rev, "took", time.Since(n.started).Round(time.Millisecond))
		}
		return run(ctx)
	}
}
