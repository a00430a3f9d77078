package announce

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Plan holds which node answers for which address. It is immutable.
type Plan struct {
	Self  state.NodeID
	Addrs []Address            // sorted by Addr
	Nodes map[MAC]state.NodeID // by the Ethernet addresses on their LANs
}

// Address is an external address with the node chosen to answer for it.
type Address struct {
	Addr     netip.Addr
	Services []string     // keys of those that announce it, sorted
	Web      bool         // it is a shared address of the web entry
	DNS      bool         // it is the `dns_address` of a LAN
	Owner    state.NodeID // empty: no node answers, see Why
	Name     string       // of Owner
	Why      string
	// Order holds all nodes with an interface on the address's LAN as
	// View.Ranked returns them, whether they are alive or not.
	Order []Candidate
}

// Candidate is a node that could answer for an address.
type Candidate struct {
	Node    state.NodeID
	State   state.Liveness
	Drained bool
	Addr    netip.Addr // its own on the LAN
}

// candidates describes nodes that are on the LAN of an address.
func candidates(nodes []*state.NodeView, addr netip.Addr) (list []Candidate) {
	for _, n := range nodes {
		st := n.State
		if n.Stalled { // its kernel soon stops answering ARP
			st = state.Dead
		}
		list = append(list, Candidate{n.ID, st, n.Drained(), addrOnLAN(n, addr)})
	}
	return list
}

// rank is a node's place in the order, or -1.
func (a *Address) rank(id state.NodeID) int {
	return slices.IndexFunc(a.Order, func(c Candidate) bool { return c.Node == id })
}

// living reports whether a node of the order is alive.
func (a *Address) living(id state.NodeID) bool {
	r := a.rank(id)
	return r >= 0 && a.Order[r].State.Living()
}

// drained reports whether a node of the order is drained.
func (a *Address) drained(id state.NodeID) bool {
	r := a.rank(id)
	return r >= 0 && a.Order[r].Drained
}

// before returns the nodes that are preferred to another.
func (a *Address) before(id state.NodeID) []Candidate { return a.Order[:max(0, a.rank(id))] }

// Elect chooses a node for each announced address. It is a pure function of the
// view and needs no messages: nodes with equal views choose alike.
func Elect(v *state.View) *Plan {
	services := map[netip.Addr][]*state.ServiceView{}
	for s := range v.Services() {
		if !s.Announce {
			continue
		}
		for _, a := range s.Addresses {
			services[a] = append(services[a], s)
		}
	}
	web, dns := v.WebAddresses(), v.DNSAddresses()
	for _, a := range slices.Concat(web, dns) {
		services[a] = slices.Clip(services[a]) // a key for each
	}
	p := &Plan{Self: v.Self, Nodes: map[MAC]state.NodeID{}}
	if len(services) == 0 {
		return p
	}
	hosts := map[netip.Addr]string{} // names of nodes by their own addresses
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Refused != "" {
			continue
		}
		for _, a := range n.HostAddrs() {
			hosts[a] = n.Name
		}
		for _, x := range n.LANs {
			if len(x.MAC) == 6 {
				p.Nodes[MAC(x.MAC)] = n.ID
			}
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(services), netip.Addr.Compare) {
		choose := elect
		if slices.Contains(web, a) {
			choose = electWeb
		} else if slices.Contains(dns, a) {
			choose = electDNS
		}
		chosen := choose(v, a, services[a], hosts[a])
		chosen.DNS = slices.Contains(dns, a)
		p.Addrs = append(p.Addrs, chosen)
	}
	return p
}

// unaffected reports whether two views have the same plan.
func unaffected(old, now *state.View) bool {
	c := now.Since(old)
	if c.InNodes(state.NodeLiveness|state.NodeRest) || dnsUserChanged(now, c.Endpoints) {
		return false
	}
	return !slices.ContainsFunc(c.Services, func(s state.Change[state.ServiceView]) bool {
		return s.Old != nil && s.Old.Announce || s.New != nil && s.New.Announce
	})
}

// elect chooses among the nodes that are alive and on the address's LAN. A
// suspect node still counts: moving an address twice costs more than waiting
// for certainty. Where all services want local backends, only nodes with a ready
// one count. Nodes that reach no ready backend leave the address to others, which may
// be alive beyond their sight. Drained nodes come last, then those that flap, then those with fewer
// local backends, and View.Ranked decides between equals. The hold that DNS answers have after
// a node's death does not apply. host is the node that has the address itself.
func elect(v *state.View, addr netip.Addr, services []*state.ServiceView, host string) Address {
	out := Address{Addr: addr, Services: keysOf(services)}
	if host != "" {
		out.Why = fmt.Sprintf("node %s has it on an interface and answers for it: remove `announce`", host)
		return out
	}
	ranked := v.Ranked(addr.String(), func(n *state.NodeView) bool { return n.Refused == "" && onLAN(n, addr) })
	out.Order = candidates(ranked, addr)
	local, all := localBackends(services)
	cut := cutOff(v, services, out.Order)
	living := slices.ContainsFunc(ranked, func(n *state.NodeView) bool { return !n.Self && n.State.Living() })
	able := slices.DeleteFunc(ranked, func(n *state.NodeView) bool {
		return n.Left || cut || !n.Responds() || all && local[n.ID] == 0
	})
	switch {
	case len(able) > 0:
		best := slices.MaxFunc(able, func(a, b *state.NodeView) int { // the first of equals
			return cmp.Or(state.DrainedLast(b, a), cmp.Compare(stable(a), stable(b)), cmp.Compare(local[a.ID], local[b.ID]))
		})
		out.Owner, out.Name = best.ID, best.Name
	case len(out.Order) == 0:
		out.Why = "no node has an interface on its LAN: route it to any node, or give a node an address in its prefix"
	case all:
		out.Why = "no living node on its LAN has a ready backend, and the service wants local ones"
	case cut && living:
		out.Why = "no living node reaches a ready backend: the address is left to nodes that gossip does not reach"
	case cut:
		out.Why = "this node reaches no ready backend, and no other node on the LAN is alive"
	default:
		out.Why = "no node on its LAN is alive"
	}
	return out
}

func keysOf(services []*state.ServiceView) (keys []string) {
	for _, s := range services {
		keys = append(keys, s.Key())
	}
	return keys
}

// stable is 0 for a node that flaps, and 1 for others.
func stable(n *state.NodeView) int {
	if (n.Flapping || n.Unsteady) && !n.Self {
		return 0
	}
	return 1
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
			switch reached := b.Node == "" || n != nil && (n.Self || n.State.Living() || n.LastResort && b.Ready); {
			case reached && (b.Ready || b.Draining):
				return false
			case !reached:
				kept, withdrawn = kept || b.Ready, true
			}
		}
	}
	unseen := slices.ContainsFunc(order, func(c Candidate) bool { return c.Node != v.Self && !c.State.Living() })
	return kept || unseen && (withdrawn || selects && !inMajority(v))
}

// inMajority reports whether this node and the living ones are more than half of the cluster.
func inMajority(v *state.View) bool {
	living := 0
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Self || n.State.Living() {
			living++
		}
	}
	return 2*living > len(v.Nodes)
}

// localBackends counts for each node the services with a policy of local
// backends that have a ready one there; all: every service has that policy.
func localBackends(services []*state.ServiceView) (count map[state.NodeID]int, all bool) {
	count, all = map[state.NodeID]int{}, true
	for _, s := range services {
		if s.Outside != spec.PolicyLocal {
			all = false
			continue
		}
		nodes := map[state.NodeID]bool{}
		for _, b := range s.Backends {
			if (b.Ready || b.Draining && b.OnDrained != "") && b.Node != "" { // the others may be on no node of the LAN
				nodes[b.Node] = true
			}
		}
		for id := range nodes {
			count[id]++
		}
	}
	return count, all
}

// onLAN reports whether a node has an interface on the LAN that an address
// belongs to.
func onLAN(n *state.NodeView, addr netip.Addr) bool { return addrOnLAN(n, addr).IsValid() }

// addrOnLAN returns a node's own address on that LAN; invalid: it has none.
func addrOnLAN(n *state.NodeView, addr netip.Addr) netip.Addr {
	for _, x := range n.LANs {
		if covers(x.Addr, addr) {
			return x.Addr.Addr()
		}
	}
	return netip.Addr{}
}

// covers reports whether a host of a LAN can have an address: the first and the
// last one of an IPv4 prefix are the network's own.
func covers(p netip.Prefix, addr netip.Addr) bool {
	if !p.Contains(addr) || p.IsSingleIP() {
		return false
	}
	if addr.Is6() || p.Bits() == 31 {
		return true
	}
	return addr != p.Masked().Addr() && p.Contains(addr.Next())
}
