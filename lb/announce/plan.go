package announce

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"

	"nodenet/api"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Plan holds which node answers for which address. It is immutable.
type Plan struct {
	Self     state.NodeID
	Addrs    []placement.FloatingIP        // sorted by Addr, then the ranges that a provider routes
	Nodes    map[neighbor.MAC]state.NodeID // by the Ethernet addresses on their LANs
	Problems []api.Problem                 // of external addresses that are not among Addrs

	watches []placement.Watch
	bridges []string                          // of LANs with DHCP; they need no address
	dns     map[netip.Addr]*state.NetworkView // by this node's `dns_address`
}

// Elect returns the plan of a view.
func Elect(v *state.View) *Plan {
	p := &Plan{Self: v.Self, Addrs: placement.FloatingIPs(v), Nodes: map[neighbor.MAC]state.NodeID{}}
	for i := 0; len(p.Addrs) > 0 && i < len(v.Nodes); i++ {
		for _, mac := range v.Nodes[i].MACs() {
			if !v.Nodes[i].Refused() {
				p.Nodes[neighbor.MAC(mac)] = v.Nodes[i].ID
			}
		}
	}
	p.bridges, p.dns = DNSBridges(v), map[netip.Addr]*state.NetworkView{}
	for i := range v.Networks {
		n := &v.Networks[i]
		for _, a := range v.OwnLAN(n).DNSAddrs() {
			p.dns[a] = n
		}
	}
	p.Problems = append(unannounced(v, p.Addrs), dropping(v, p.Addrs)...)
	return p
}

// maySucceed reports whether this node is among the next in line for an address.
func (p *Plan) maySucceed(f *placement.FloatingIP) bool {
	const first = 4
	rank := f.Rank(p.Self)
	watched := slices.ContainsFunc(p.watches, func(w placement.Watch) bool { return w.Holder.Node == f.Owner })
	return rank >= 0 && (rank < first || watched)
}

// withoutRouted removes the addresses that need no ARP. A service's address that only a static route could deliver
// stays, and is reported: its `announce` has no effect.
func withoutRouted(v *state.View, all []placement.FloatingIP) []placement.FloatingIP {
	external := sync.OnceValue(func() []placement.ExternalAddr { return placement.ExternalAddrs(v) })
	return slices.DeleteFunc(all, func(f placement.FloatingIP) bool {
		if f.Provider || len(f.Order) > 0 ||
			slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return n.LANOf(f.Addr).IsValid() }) {
			return f.Provider
		}
		return slices.ContainsFunc(external(), func(x placement.ExternalAddr) bool {
			return x.Addr == f.Addr && (x.Method == placement.ByBGP || x.Role == state.RoleIngress)
		})
	})
}

// DNSBridges returns the bridges on which a `dns_address` can be announced.
func DNSBridges(v *state.View) (names []string) {
	for i := range v.Networks {
		if b := v.Networks[i].DNSBridge(); b != "" {
			names = append(names, b)
		}
	}
	return names
}

// unaffected reports whether two views have the same plan.
func unaffected(old, now *state.View) bool {
	c := now.Since(old)
	if c.Networks || c.InNodes(state.NodeLiveness|state.NodeRest) || dnsUserChanged(now, c.Endpoints) {
		return false
	}
	if c.Ingress && len(now.FloatingAddrs(state.RoleIngress)) > 0 {
		return false // a route may lead to a service with `outside local`
	}
	var none state.ServiceView
	return !slices.ContainsFunc(c.Services, func(s state.Change[state.ServiceView]) bool {
		was, is := cmp.Or(s.Old, &none), cmp.Or(s.New, &none)
		local := was.Outside == spec.PolicyLocal || is.Outside == spec.PolicyLocal
		return was.Announce || is.Announce || !slices.Equal(was.Addresses, is.Addresses) ||
			local && len(is.Addresses)+len(now.Ingress) > 0 || len(is.Addresses) > 0 && coverageOf(was) != coverageOf(is)
	})
}

// coverage is what decides whether a service without `outside local` has a placement.Gap.
type coverage struct{ ready, usable4, usable6 bool }

func coverageOf(s *state.ServiceView) (c coverage) {
	for i := range s.Backends {
		b := &s.Backends[i]
		usable := b.Ready || b.Draining
		c.ready = c.ready || b.Ready
		c.usable4 = c.usable4 || usable && b.Addr.Is4()
		c.usable6 = c.usable6 || usable && b.Addr.Is6()
	}
	return c
}

// dnsUserChanged reports whether an endpoint has got or lost a `dns_address`.
func dnsUserChanged(v *state.View, changes []state.Change[state.EndpointView]) bool {
	if len(changes) == 0 {
		return false
	}
	dns := v.FloatingAddrs(state.RoleDNS)
	has := func(e *state.EndpointView) bool {
		return e != nil && slices.ContainsFunc(e.Addrs, func(a netip.Addr) bool { return slices.Contains(dns, a) })
	}
	return slices.ContainsFunc(changes, func(c state.Change[state.EndpointView]) bool {
		return has(c.Old) || has(c.New)
	})
}
