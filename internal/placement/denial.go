package placement

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Denial is the effect of policies on the ingress's connections to the backends of one route. The zero value is none.
//
// No node uses a backend whose policies would drop its packets. The kernel always lets a node reach its own workloads,
// so a route could work only where its backend runs. For a route from Kubernetes, the ingress therefore obeys the
// policies of its own node's pods too, unless the route works on all nodes only because each has a pod. It
// always obeys a workload's own label.
type Denial struct {
	Policies []*spec.Policy    // that isolate the backends concerned, sorted by key
	Nodes    []*state.NodeView // with an ingress that leaves out a backend, sorted by name
	Unserved []*state.NodeView // those of Nodes that have no backend left
	Closed   bool              // no node has a backend left, by NetworkPolicies or labels
	Skipped  []netip.AddrPort  // the backends that the view's own node leaves out, sorted

	route *spec.IngressRoute
}

// Skips reports whether the view's own node leaves out a backend.
func (d *Denial) Skips(backend netip.AddrPort) bool {
	_, found := slices.BinarySearchFunc(d.Skipped, backend, netip.AddrPort.Compare)
	return found
}

// DenialOf returns the Denial for a route and its service, which may be nil. It costs nothing without policies.
func DenialOf(v *state.View, r *spec.IngressRoute, s *state.ServiceView) Denial {
	if len(v.Policies) == 0 || s == nil {
		return Denial{}
	}
	backends := routeBackends(v, r, s)
	if !slices.ContainsFunc(backends, func(b *routeBackend) bool { return len(b.policies) > 0 }) {
		return Denial{}
	}
	var all []*nodeAccess
	for i := range v.Nodes {
		if n := &v.Nodes[i]; takesRequests(n) || n.ID == v.Self {
			all = append(all, accessOf(v, n, backends, s.Outside))
		}
	}
	uniform := r.Source == spec.FromKubernetes
	if uniform {
		obeyOnOwnNodes(all)
	}
	d := Denial{route: r}
	policies := map[*spec.Policy]bool{}
	served := false
	for _, a := range all {
		if a.node.ID == v.Self {
			for _, b := range a.denied {
				d.Skipped = append(d.Skipped, b.addr)
			}
		}
		if takesRequests(a.node) {
			d.add(a, policies)
			served = served || a.isServed()
		}
	}
	d.Policies = slices.SortedFunc(maps.Keys(policies), func(a, b *spec.Policy) int {
		return strings.Compare(a.Key(), b.Key())
	})
	d.Closed = (uniform || slices.ContainsFunc(d.Policies, isLabel)) && !served && len(d.Unserved) > 0
	slices.SortFunc(d.Skipped, netip.AddrPort.Compare)
	return d
}

// takesRequests reports whether clients are expected at a node's ingress.
func takesRequests(n *state.NodeView) bool {
	return !n.NoIngress && n.Serving() && !n.Drained()
}

// add notes a node, and the policies that deny it a backend.
func (d *Denial) add(a *nodeAccess, policies map[*spec.Policy]bool) {
	if len(a.denied) == 0 {
		return
	}
	d.Nodes = append(d.Nodes, a.node)
	if !a.isServed() {
		d.Unserved = append(d.Unserved, a.node)
	}
	for _, b := range a.denied {
		for _, p := range b.policies {
			policies[p] = true
		}
	}
}

// routeBackend is a backend that may get requests.
type routeBackend struct {
	addr     netip.AddrPort
	node     state.NodeID
	workload *state.EndpointView
	network  *state.NetworkView
	policies []*spec.Policy // that isolate it; empty: it admits all nodes
	refuses  bool           // its label does not admit the ingress, and is the only one in policies
}

func routeBackends(v *state.View, r *spec.IngressRoute, s *state.ServiceView) (list []*routeBackend) {
	target, ok := s.TargetOf(r)
	if !ok {
		return nil
	}
	for i := range s.Backends {
		if b := &s.Backends[i]; (b.Ready || b.Draining) && target(b) != 0 {
			x := &routeBackend{addr: netip.AddrPortFrom(b.Addr, target(b)), node: b.RunsOn()}
			x.findPolicies(v)
			list = append(list, x)
		}
	}
	return list
}

// findPolicies leaves a backend open unless it is certain that the kernel filters its packets. A workload whose labels
// are still to come is closed only for a moment.
func (b *routeBackend) findPolicies(v *state.View) {
	b.workload = v.WorkloadAt(b.addr.Addr())
	if b.workload == nil || b.workload.Pending() {
		return
	}
	b.network = v.Network(b.workload.Network)
	is := v.IsolationOf(b.workload.Endpoint, spec.Ingress)
	if !is.LabelAllows(b.flowFrom(netip.Addr{})) {
		b.policies = []*spec.Policy{is.Label}
		b.refuses = true
		return
	}
	if b.network == nil || !isRouted(b.network) || b.network.Local() {
		return
	}
	b.node = b.workload.Owner
	b.policies = is.Stored
	if b.admits(netip.Addr{}) { // no prefix has this address, so the rule is for all nodes
		b.policies = nil
	}
}

// flowFrom returns the ingress's connection from an address of a node.
func (b *routeBackend) flowFrom(source netip.Addr) *state.PolicyFlow {
	return &state.PolicyFlow{Peer: source, PeerIsNode: true, Destination: b.workload,
		Protocol: word.ProtocolNumber("tcp"), Port: b.addr.Port()}
}

// admits reports whether a rule allows TCP from an address of a node.
func (b *routeBackend) admits(source netip.Addr) bool {
	flow := b.flowFrom(source)
	return slices.ContainsFunc(b.policies, func(p *spec.Policy) bool { return flow.AllowedBy(p, spec.Ingress) >= 0 })
}

// nodeAccess divides the backends that a node would use without policies.
type nodeAccess struct {
	node     *state.NodeView
	admitted int
	own      []*routeBackend // no rule admits the node, but they run on it
	denied   []*routeBackend
}

func (a *nodeAccess) isServed() bool { return a.admitted+len(a.own) > 0 }

// accessOf takes the service's `outside`. A node with several blocks connects from one of its gateways, and only it
// knows from which. It counts as admitted if any is, so that no working backend is left out.
func accessOf(v *state.View, n *state.NodeView, backends []*routeBackend, outside string) *nodeAccess {
	a := &nodeAccess{node: n}
	var network *state.NetworkView
	var sources []netip.Addr // on that network
	for _, b := range backends {
		if len(b.policies) > 0 && !b.refuses && b.network != network {
			network = b.network
			sources = SourcesOn(v, n, network)
		}
		isAdmitted := func(source netip.Addr) bool { return source.Is4() == b.addr.Addr().Is4() && b.admits(source) }
		switch {
		case outside == spec.PolicyLocal && b.node != n.ID:
		case b.refuses:
			a.denied = append(a.denied, b)
		case len(b.policies) == 0 || slices.ContainsFunc(sources, isAdmitted):
			a.admitted++
		case b.node == n.ID:
			a.own = append(a.own, b)
		default:
			a.denied = append(a.denied, b)
		}
	}
	return a
}

// obeyOnOwnNodes denies a node those of its own backends that are denied to another node. A node that has no others
// keeps them if all nodes are served that way.
func obeyOnOwnNodes(all []*nodeAccess) {
	denied := map[*routeBackend]bool{}
	servedEverywhere := true
	for _, a := range all {
		if !takesRequests(a.node) {
			continue
		}
		for _, b := range a.denied {
			denied[b] = true
		}
		servedEverywhere = servedEverywhere && (a.isServed() || len(a.denied) == 0)
	}
	for _, a := range all {
		var kept, lost []*routeBackend
		for _, b := range a.own {
			if denied[b] {
				lost = append(lost, b)
			} else {
				kept = append(kept, b)
			}
		}
		if !servedEverywhere || a.admitted+len(kept) > 0 {
			a.own = kept
			a.denied = append(a.denied, lost...)
		}
	}
}
