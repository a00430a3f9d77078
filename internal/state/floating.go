package state

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
)

// Role is what a floating IP is for. Roles are bits, so that a value can be a set of them.
type Role uint8

// The roles. Node records hold these values.
const (
	RoleService Role = 1 << iota // `announce` of a service
	RoleIngress                  // `ingress_address` of a node
	RoleDNS                      // `dns_address` of a LAN
)

// FloatingIP is an address of a LAN or of a cloud provider that one node holds at a time.
type FloatingIP struct {
	Addr     netip.Addr
	Role     Role     // by which the owner is elected; of several, the first of ingress, DNS and service
	Services []string // keys of those that announce it, sorted
	Owner    NodeID   // empty: no node holds it, see Why
	Name     string   // of Owner
	Provider bool     // a cloud provider routes it to the owner, and no node answers ARP for it
	Why      string
	Order    []Candidate // as View.Ranked returns them, whether they are alive or not
}

// Candidate is a node that could answer for an address.
type Candidate struct {
	Node    NodeID
	State   Liveness
	Drained bool
	Addr    netip.Addr // its own on the LAN; invalid: it has none
}

// Rank is a node's place in the order, or -1.
func (a *FloatingIP) Rank(id NodeID) int {
	return slices.IndexFunc(a.Order, func(c Candidate) bool { return c.Node == id })
}

// Living reports whether a node of the order is alive.
func (a *FloatingIP) Living(id NodeID) bool {
	r := a.Rank(id)
	return r >= 0 && a.Order[r].State.Living()
}

// Drained reports whether a node of the order is drained.
func (a *FloatingIP) Drained(id NodeID) bool {
	r := a.Rank(id)
	return r >= 0 && a.Order[r].Drained
}

// Before returns the nodes that are preferred to another.
func (a *FloatingIP) Before(id NodeID) []Candidate { return a.Order[:max(0, a.Rank(id))] }

// FloatingIPs returns all of them with their owners, sorted. It needs no messages: nodes with equal views elect alike.
// It reads all services.
func (v *View) FloatingIPs() (out []FloatingIP) {
	roles, services := map[netip.Addr]Role{}, map[netip.Addr][]*ServiceView{}
	routes := v.ProviderRoutes()
	for s := range v.Services() {
		for _, a := range s.Addresses {
			if s.Announce || routeOf(routes, a) != nil {
				roles[a], services[a] = RoleService, append(services[a], s)
			}
		}
	}
	for _, role := range []Role{RoleDNS, RoleIngress} {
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
		if r := routeOf(routes, a); r != nil && f.Role != RoleDNS {
			f.Provider, f.Owner, f.Name, f.Why, f.Order = true, r.Owner, r.Name, r.Why, r.Order
		} else if f.Why = v.inUse(&f, hosts()[a]); f.Why == "" {
			v.electOnLAN(&f, services[a])
		}
		out = append(out, f)
	}
	return out
}

// Hosts returns the nodes by the addresses on their interfaces.
func (v *View) Hosts() map[netip.Addr]*NodeView {
	hosts := map[netip.Addr]*NodeView{}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Refused == "" {
			for _, a := range n.HostAddrs() {
				hosts[a] = n
			}
		}
	}
	return hosts
}

// FloatingAddrs returns the addresses that any node names for the ingress or for DNS, sorted.
func (v *View) FloatingAddrs(roles Role) (out []netip.Addr) {
	if roles == RoleIngress && v.noWeb {
		return nil
	}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Refused == "" {
			out = append(out, n.FloatingAddrs(roles)...)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// FloatingAddrs returns the addresses that the node names for the ingress or for DNS.
func (n *NodeView) FloatingAddrs(roles Role) (out []netip.Addr) {
	if roles&RoleIngress != 0 && n.Web != nil {
		for _, w := range n.Web.Addrs {
			out = append(out, w.Addr)
		}
	}
	for _, l := range n.DHCP {
		if roles&RoleDNS != 0 {
			out = append(out, l.DNSAddrs()...)
		}
	}
	return out
}

// MayHold reports whether the node is a candidate for a floating IP.
func (n *NodeView) MayHold(role Role, a netip.Addr) bool {
	onLAN := n.LANOf(a).IsValid() || role == RoleDNS && slices.ContainsFunc(n.DHCP, func(l DHCPLAN) bool {
		return l.Attached && slices.Contains(l.DNSAddrs(), a)
	})
	return n.Refused == "" && onLAN && (role == RoleService || slices.Contains(n.FloatingAddrs(role), a))
}

// Target returns the node's address to which it translates a floating IP of its own servers; invalid: it has none of
// that IP version. The advertised one comes first, because a change cuts the connections.
func (n *NodeView) Target(floating netip.Addr) netip.Addr {
	if slices.ContainsFunc(n.DHCP, func(l DHCPLAN) bool { return l.DNSAddress6 == floating }) {
		return floating // a local route delivers it
	}
	if n.Advertise.BitLen() == floating.BitLen() {
		return n.Advertise
	}
	if lan := n.LANOf(floating); lan.IsValid() {
		return lan.Addr()
	}
	for _, a := range n.HostAddrs() { // it is routed
		if a.BitLen() == floating.BitLen() && a.IsGlobalUnicast() {
			return a
		}
	}
	return netip.Addr{}
}

// LANOf returns the node's own address on the LAN that an address belongs to; invalid: it has none.
func (n *NodeView) LANOf(a netip.Addr) netip.Prefix {
	for _, l := range n.LANs {
		if Covers(l.Addr, a) {
			return l.Addr
		}
	}
	return netip.Prefix{}
}

// Covers reports whether a host of a LAN can have an address: the first and the
// last one of an IPv4 prefix are the network's own.
func Covers(p netip.Prefix, addr netip.Addr) bool {
	if !p.Contains(addr) || p.IsSingleIP() {
		return false
	}
	if addr.Is6() || p.Bits() == 31 {
		return true
	}
	return addr != p.Masked().Addr() && p.Contains(addr.Next())
}
