package placement

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// demand is a service whose clients arrive at an external address.
type demand struct {
	service *state.ServiceView
	serves  func(*state.BackendOf) bool
	routed  bool // the ingress forwards to it, in either IP version
}

// demands returns the services that have an address, and those with `outside local` behind the ingress at it.
func demands(v *state.View, a netip.Addr, role state.Role, services []*state.ServiceView) (out []demand) {
	for _, s := range services {
		out = append(out, demand{service: s, serves: OfVersion(a)})
	}
	if role != state.RoleIngress {
		return out
	}
	seen := map[string]bool{}
	for _, r := range v.Ingress {
		if seen[r.Service] {
			continue
		}
		seen[r.Service] = true
		if s := v.Service(spec.KeyOf(r.Service)); s != nil && s.Outside == spec.PolicyLocal {
			out = append(out, demand{service: s, serves: func(*state.BackendOf) bool { return true }, routed: true})
		}
	}
	return out
}

// hosts returns the nodes that run a ready or draining backend, with true for a ready one. The empty ID stands for
// backends outside the cluster.
func (d demand) hosts() map[state.NodeID]bool {
	ready := map[state.NodeID]bool{}
	for i := range d.service.Backends {
		if b := &d.service.Backends[i]; (b.Ready || b.Draining) && d.serves(b) {
			ready[b.RunsOn()] = ready[b.RunsOn()] || b.Ready
		}
	}
	return ready
}

// census counts the backends of an external address, for ARP, BGP and cloud providers alike.
type census struct {
	// ready and usable count, by node, the services with `outside local` that have such a backend there. Usable ones
	// include those that are stopping or draining.
	ready, usable map[state.NodeID]int
	onlyLocal     bool // only services use the address, and all have `outside local`
	served        bool // a service has a usable backend
}

func takeCensus(v *state.View, a netip.Addr, role state.Role, services []*state.ServiceView) census {
	c := census{ready: map[state.NodeID]int{}, usable: map[state.NodeID]int{},
		onlyLocal: role == state.RoleService && len(services) > 0}
	for _, d := range demands(v, a, role, services) {
		hosts := d.hosts()
		c.served = c.served || len(hosts) > 0
		if d.service.Outside != spec.PolicyLocal {
			c.onlyLocal = false
			continue
		}
		for id, ready := range hosts {
			c.usable[id]++
			if ready {
				c.ready[id]++
			}
		}
	}
	return c
}

// excludes reports whether a node would drop all clients of the address.
func (c census) excludes(n *state.NodeView) bool { return c.onlyLocal && c.usable[n.ID] == 0 }

// compare orders first the node that serves more services.
func (c census) compare(a, b *state.NodeView) int {
	return cmp.Or(c.ready[b.ID]-c.ready[a.ID], c.usable[b.ID]-c.usable[a.ID])
}

// Gap is a service that an attracting node cannot serve at an external address, although it has a ready backend.
type Gap struct {
	Addr    netip.Addr
	Service *state.ServiceView
	// Node attracts the address, and lacks a backend for `outside local`. Empty: no ready backend has the address's IP
	// version.
	Node state.NodeID
}

// Gaps returns those of all addresses, sorted by address. floating is the result of FloatingIPs.
func Gaps(v *state.View, floating []FloatingIP) (out []Gap) {
	for _, x := range externalAddrs(v, floating) {
		if len(x.Nodes) == 0 {
			continue
		}
		for _, d := range demands(v, x.Addr, x.Role, x.Services) {
			if !slices.ContainsFunc(d.service.Backends, func(b state.BackendOf) bool { return b.Ready }) {
				continue // that is the service's own problem
			}
			hosts := d.hosts()
			if len(hosts) == 0 {
				out = append(out, Gap{Addr: x.Addr, Service: d.service})
				continue
			}
			for _, id := range x.Nodes {
				if _, has := hosts[id]; !has && d.service.Outside == spec.PolicyLocal {
					out = append(out, Gap{Addr: x.Addr, Service: d.service, Node: id})
				}
			}
		}
	}
	return out
}
