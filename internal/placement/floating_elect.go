package placement

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// setting is the word of the Nodefile for the role.
func setting(r state.Role) string {
	return map[state.Role]string{state.RoleService: "`announce`", state.RoleIngress: "`ingress_address`", state.RoleDNS: "`dns_address`"}[r]
}

// inUse says which node, machine or workload has a floating IP as its own, and how it becomes free; empty: none.
func inUse(v *state.View, f *FloatingIP, host *state.NodeView) string {
	switch e := v.WorkloadAt(f.Addr); { // it may be asleep, and then no probe finds it
	case host != nil && f.Role == state.RoleService:
		return fmt.Sprintf("node %s has it on an interface and answers for it: remove `announce`", host.Name)
	case host != nil:
		return fmt.Sprintf("node %s has it on an interface: write a free address after %s", host.Name, setting(f.Role))
	case e == nil || f.Role != state.RoleDNS:
		return ""
	case !e.Lease && e.Kind != state.EndpointDHCP:
		return fmt.Sprintf("workload %s has it: attach that again, or write a free address after `dns_address`",
			cmp.Or(e.Name, e.MAC, e.ID))
	default:
		return fmt.Sprintf("leased to %s, which gets another address at its next renewal: if that machine is gone, run "+
			"`nodectl lease end %s`", cmp.Or(e.Name, e.MAC, e.ID), f.Addr)
	}
}

// electOnLAN chooses the node that answers ARP.
func electOnLAN(v *state.View, f *FloatingIP, services []*state.ServiceView) {
	ranked := v.Ranked(f.Addr.String(), func(n *state.NodeView) bool { return MayHold(n, f.Role, f.Addr) })
	elect(v, f, services, ranked, func(n *state.NodeView) state.ProviderClaim {
		return state.ProviderClaim{Term: cmp.Or(n.Web.Address(f.Addr), &state.WebAddress{}).Term}
	})
}

// elect chooses the owner among the live candidates. A suspect node still counts: moving an address twice costs more
// than waiting for certainty. Versions mix, so a change here needs a Feature.
//
// Where all services want local backends, only nodes with one count. Nodes that reach no ready backend leave
// the address to others, which may be alive beyond their sight. Connections to the ingress end on the owner, and a move
// cuts them, so the node that took its address last keeps it. So does the node that took a provider's address.
func elect(v *state.View, f *FloatingIP, services []*state.ServiceView, ranked []*state.NodeView, claim func(*state.NodeView) state.ProviderClaim) {
	for _, n := range ranked {
		c := Candidate{n.ID, n.State, n.Drained(), n.LANOf(f.Addr).Addr()}
		if n.Stalled() { // its kernel soon stops answering ARP
			c.State = state.Dead
		}
		f.Order = append(f.Order, c)
	}
	backends := takeCensus(v, f.Addr, f.Role, services)
	if f.Role != state.RoleService {
		services = nil
	}
	all := backends.onlyLocal
	cut := cutOff(v, services, f.Order)
	living := slices.ContainsFunc(ranked, func(n *state.NodeView) bool { return !n.Self && n.State.Living() })
	able := slices.DeleteFunc(ranked, func(n *state.NodeView) bool {
		return n.Left || cut || !n.Responds() || backends.excludes(n)
	})
	silent := func(n *state.NodeView) bool { return f.Role == state.RoleIngress && n.Web.Down }
	unfit := func(n *state.NodeView) bool { return n.Unfit&f.Role != 0 }
	flaps := func(n *state.NodeView) bool { return n.Verdict.Standing != state.Fit && !n.Self }
	failed := func(n *state.NodeView) bool { return claim(n).Failed }
	most := 0
	for _, n := range able {
		most = max(most, backends.ready[n.ID])
	}
	// A term must not keep an address where a service with `outside local` drops its clients.
	drops := func(n *state.NodeView) bool { return f.Provider && backends.ready[n.ID] < most }
	faults := orderByFaults(v, Subject{Addr: f.Addr, Role: f.Role, Routed: f.Provider}, able)
	switch {
	case len(able) > 0:
		best := slices.MinFunc(able, func(a, b *state.NodeView) int { // the first of equals
			return cmp.Or(lastIf(failed, a, b), lastIf(silent, a, b), lastIf(unfit, a, b), faults.fatalLast(a, b),
				backends.compare(a, b), state.DrainedLast(a, b), lastIf(drops, a, b), faults.degradedLast(a, b),
				cmp.Compare(claim(b).Term, claim(a).Term), lastIf(flaps, a, b))
		})
		f.Owner, f.Name = best.ID, best.Name
	case f.Provider && (all || cut):
		f.Why = "no live node that names it in `cloud_provider` can use a ready backend"
	case f.Provider:
		f.Why = "no node that names it in `cloud_provider` is alive"
	case f.Role != state.RoleService && len(f.Order) == 0:
		f.Why = "no node with this " + setting(f.Role) + " has an interface on its LAN"
	case f.Role != state.RoleService:
		f.Why = "no node with this " + setting(f.Role) + " is alive"
	case len(f.Order) == 0:
		f.Why = "no node has an interface on its LAN: remove `announce` if it is routed, or connect a node to that LAN"
	case all:
		f.Why = "no live node on its LAN has a ready backend, and the service requires local ones"
	case cut && living:
		f.Why = "no live node reaches a ready backend: the address is left to nodes that gossip does not reach"
	case cut:
		f.Why = "this node reaches no ready backend, and no other node on the LAN is alive"
	default:
		f.Why = "no node on its LAN is alive"
	}
}

// lastIf orders the nodes with a property after the others.
func lastIf(is func(*state.NodeView) bool, a, b *state.NodeView) int {
	switch {
	case is(a) == is(b):
		return 0
	case is(a):
		return 1
	}
	return -1
}

// cutOff reports whether this node would refuse clients that another node may serve: it reaches no backend, and there
// may be some beyond its sight. A node that has lost most peers at once keeps their backends ready in its tables.
// Otherwise they are withdrawn, and a minority may not even know the workloads that a selector matches.
func cutOff(v *state.View, services []*state.ServiceView, order []Candidate) bool {
	kept, withdrawn, selects := false, false, false
	for _, s := range services {
		selects = selects || len(s.Selector) > 0
		for i := range s.Backends {
			b := &s.Backends[i]
			n := v.NodeByID(b.Node)
			switch reached := b.Node == "" || n != nil && (n.Self || n.State.Living() || n.Verdict.Standing == state.LastResort && b.Ready); {
			case reached && (b.Ready || b.Draining):
				return false
			case !reached:
				kept, withdrawn = kept || b.Ready, true
			}
		}
	}
	unseen := slices.ContainsFunc(order, func(c Candidate) bool { return c.Node != v.Self && !c.State.Living() })
	return kept || unseen && (withdrawn || selects && OwnSide(v) != Majority)
}

// Term returns the term that this node has to write once it announces an address of the web entry: its own, or a
// higher one than all others. A node that is cut off from most others keeps its own, or it would take the address
// from them when it returns.
func Term(v *state.View, addr netip.Addr) uint64 {
	var own, others uint64
	for i := range v.Nodes {
		n := &v.Nodes[i]
		switch w := n.Web.Address(addr); {
		case w == nil:
		case n.Self:
			own = w.Term
		default:
			others = max(others, w.Term)
		}
	}
	if OwnSide(v) == Minority {
		return own
	}
	return max(own, others+1)
}
