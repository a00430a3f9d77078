package node

import (
	"context"

	"nodenet/internal/base/testhook"
	"nodenet/internal/state"
)

// setPathFaults lets placement avoid the backends behind faulty paths.
func (n *Node) setPathFaults(faults map[state.NodeID]state.PathVerdict) {
	if !testhook.NoReactions {
		n.Store.SetPathFaults(faults)
	}
}

// runFitness keeps the node's own faults in its record, where elections read them.
func (n *Node) runFitness(ctx context.Context) error {
	if testhook.NoReactions {
		<-ctx.Done()
		return nil
	}
	return n.faults.Run(ctx)
}
