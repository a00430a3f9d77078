package announce

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// electWeb chooses the node for a shared address of the web entry, among the living ones on its LAN that name it.
// The connections end on that node, and a move cuts them. So the last holder keeps the address while its entry
// answers, and also if no entry does, unless it is drained.
// host is the node that has the address itself.
func electWeb(v *state.View, addr netip.Addr, services []*state.ServiceView, host string) Address {
	out := Address{Addr: addr, Web: true, Services: keysOf(services)}
	if host != "" {
		out.Why = fmt.Sprintf("node %s has it on an interface: write a free address after `ingress_address`", host)
		return out
	}
	ranked := v.Ranked(addr.String(), func(n *state.NodeView) bool {
		return n.Refused == "" && n.Web.Address(addr) != nil && onLAN(n, addr)
	})
	out.Order = candidates(ranked, addr)
	able := slices.DeleteFunc(ranked, func(n *state.NodeView) bool { return n.Left || !n.Responds() })
	switch {
	case len(able) > 0:
		best := slices.MaxFunc(able, func(a, b *state.NodeView) int { // the first of equals
			return cmp.Or(cmp.Compare(answers(a), answers(b)), state.DrainedLast(b, a),
				cmp.Compare(a.Web.Address(addr).Term, b.Web.Address(addr).Term), cmp.Compare(stable(a), stable(b)))
		})
		out.Owner, out.Name = best.ID, best.Name
	case len(out.Order) == 0:
		out.Why = "no node with this `ingress_address` has an interface on its LAN"
	default:
		out.Why = "no node with this `ingress_address` is alive"
	}
	return out
}

// answers is 1 for a node whose web entry answers, and 0 for others.
func answers(n *state.NodeView) int {
	if n.Web.Down {
		return 0
	}
	return 1
}

// Term returns the term that this node has to write once it announces an address of the web entry: its own, or a
// higher one than all others. A node that is cut off from most others keeps its own, or it would take the address
// from them when it returns.
func Term(v *state.View, addr netip.Addr) uint64 {
	var own, others uint64
	living := 0
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Self || n.State.Living() {
			living++
		}
		switch w := n.Web.Address(addr); {
		case w == nil:
		case n.Self:
			own = w.Term
		default:
			others = max(others, w.Term)
		}
	}
	if 2*living < len(v.Nodes) {
		return own
	}
	return max(own, others+1)
}
