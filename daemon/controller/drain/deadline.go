package drain

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/lb/announce"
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
	isPeer := func(o state.NodeView) bool { return !o.Self && o.State.Living() }
	if nodes := sn.View().Nodes; len(nodes) > 1 && (!d.IsSynced() || !slices.ContainsFunc(nodes, isPeer)) {
		return nil
	}
	over := *n.Drain
	over.Ended = true
	return []state.Op{state.Put(state.Cluster, state.KindDrain, string(n.ID), over)}
}

// resetMoved resets the connections that came in by an address that has moved, if this node's deadline is over. Those
// to its backends are reset by each node's balancer.
func (d *Drains) resetMoved(v *state.View) {
	if !v.NodeByID(d.Self).DrainEnded() {
		return
	}
	if addrs := moved(announce.Elect(v), d.Self); len(addrs) > 0 {
		d.End(func(dst, _ netip.AddrPort) bool { return slices.Contains(addrs, dst.Addr()) })
	}
}

// moved returns the addresses that other nodes than this one announce.
func moved(plan *announce.Plan, self state.NodeID) (addrs []netip.Addr) {
	for _, p := range plan.Addrs {
		if p.Owner != self && p.Owner != "" {
			addrs = append(addrs, p.Addr)
		}
	}
	return addrs
}
