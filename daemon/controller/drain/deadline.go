package drain

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// deadlineTick is how late a deadline may be noticed.
const deadlineTick = time.Second

func awaitsDeadline(n *state.NodeView) bool {
	return n.Drained() && n.Drain.Until != 0 && !n.Drain.Ended
}

// overdue ends this node's drain after its deadline. No other node does: a dead one is not waited for. A node that
// may have missed the end of its drain must not write the record again.
func (d *Drains) overdue(sn *state.Snapshot) []state.Op {
	n := sn.View().NodeByID(d.Self)
	if !awaitsDeadline(n) || n.Drain.Until > spec.TimeOf(d.Now()) {
		return nil
	}
	if nodes := sn.View().Nodes; len(nodes) > 1 && (!d.IsSynced() || !slices.ContainsFunc(nodes, isLivePeer)) {
		return nil
	}
	over := *n.Drain
	over.Ended = true
	return []state.Op{state.Put(state.Cluster, state.KindDrain, string(n.ID), over)}
}

// resetInbound resets the connections that pass this node, if its deadline is over. Those to its backends are reset by
// each node's balancer. A static route may go on bringing new ones, which are served.
func (d *Drains) resetInbound(v *state.View) {
	n := v.NodeByID(d.Self)
	if !n.DrainEnded() {
		return
	}
	in, first := inboundOf(v, n), !d.wasReset(n)
	// Until the provider has moved an address, the node may have to keep it.
	held := func(a netip.Addr) bool { return len(n.Provider) > 0 && placement.ProviderHolder(v, a) == n }
	d.End(func(client netip.Addr, dst, backend netip.AddrPort) bool {
		_, f := in.classify(client, dst, backend)
		if f != stays && held(dst.Addr()) {
			return false
		}
		return f == floats || f == withdrawn || f == static && first
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reset = n.Drain.Until
}

// wasReset reports whether this node has enforced its deadline.
func (d *Drains) wasReset(self *state.NodeView) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reset == self.Drain.Until
}
