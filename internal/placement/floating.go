package placement

import (
	"maps"
	"net/netip"
	"slices"
	"sync"

	"nodenet/internal/state"
)

// FloatingIP is an address of a LAN or of a cloud provider that one node holds at a time.
type FloatingIP struct {
	Addr     netip.Addr
	Role     state.Role   // by which the owner is elected; of several, the first of ingress, DNS and service
	Services []string     // keys of those that announce it, sorted
	Owner    state.NodeID // empty: no node holds it, see Why
	Name     string       // of Owner
	Provider bool         // a cloud provider routes it to the owner, and no node answers ARP for it
	Why      string
	Order    []Candidate // as View.Ranked returns them, whether they are alive or not
}

// Candidate is a node that could answer for an address.
type Candidate struct {
	Node    state.NodeID
	State   state.Liveness
	Drained bool
	Addr    netip.Addr // its own on the LAN; invalid: it has none
}

// Rank is a node's place in the order, or -1.
func (a *FloatingIP) Rank(id state.NodeID) int {
	return slices.IndexFunc(a.Order, func(c Candidate) bool { return c.Node == id })
}

// Living reports whether a node of the order is alive.
func (a *FloatingIP) Living(id state.NodeID) bool {
	r := a.Rank(id)
	return r >= 0 && a.Order[r].State.Living()
}

// Drained reports whether a node of the order is drained.
func (a *FloatingIP) Drained(id state.NodeID) bool {
	r := a.Rank(id)
	return r >= 0 && a.Order[r].Drained
}

// Before returns the nodes that are preferred to another.
func (a *FloatingIP) Before(id state.NodeID) []Candidate { return a.Order[:max(0, a.Rank(id))] }

// FloatingIPs returns all of them with their owners, sorted. It needs no messages: nodes with equal views elect alike.
func FloatingIPs(v *state.View) (out []FloatingIP) {
	roles := map[netip.Addr]state.Role{}
	services := map[netip.Addr][]*state.ServiceView{}
	routes := ProviderRoutes(v)
	for s := range v.ExternalServices() {
		for _, a := range s.Addresses {
			if s.Announce || routeOf(routes, a) != nil {
				roles[a], services[a] = state.RoleService, append(services[a], s)
			}
		}
	}
	for _, role := range []state.Role{state.RoleDNS, state.RoleIngress} {
		for _, a := range v.FloatingAddrs(role) {
			roles[a] = role
		}
	}
	hosts := sync.OnceValue(v.Hosts)
	for _, a := range slices.SortedFunc(maps.Keys(roles), netip.Addr.Compare) {
		f := FloatingIP{Addr: a, Role: roles[a]}
		for _, s := range services[a] {
			f.Services = append(f.Services, s.Key())
		}
		if r := routeOf(routes, a); r != nil && f.Role != state.RoleDNS {
			f.Provider, f.Owner, f.Name, f.Why, f.Order = true, r.Owner, r.Name, r.Why, r.Order
		} else if f.Why = inUse(v, &f, hosts()[a]); f.Why == "" {
			electOnLAN(v, &f, services[a])
		}
		out = append(out, f)
	}
	return out
}

// MayHold reports whether the node is a candidate for a floating IP.
func MayHold(n *state.NodeView, role state.Role, a netip.Addr) bool {
	onLAN := n.LANOf(a).IsValid() || role == state.RoleDNS && slices.ContainsFunc(n.DHCP, func(l state.DHCPLAN) bool {
		return l.Attached && slices.Contains(l.DNSAddrs(), a)
	})
	return !n.Refused() && onLAN && (role == state.RoleService || slices.Contains(n.FloatingAddrs(role), a))
}
