package state

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"nodenet/spec"
)

// SetPathFaults replaces this node's observations of its paths to other nodes; see NodeView.PathFault. Like liveness,
// they are neither saved nor replicated.
func (s *Store) SetPathFaults(faults map[NodeID]string) {
	faults = maps.Clone(faults)
	// The only error is that of a closed store, which nobody reads any more.
	_ = s.do(context.Background(), &request{merge: func(b *batch) error {
		b.next.pathFaults = faults
		b.touched = true
		return nil
	}})
}

// pathFaultsStep marks the nodes whose path has failed or recovered.
func (d *derivation) pathFaultsStep() {
	if maps.Equal(d.pathFaults, d.sn.pathFaults) {
		return
	}
	for id := range differing(d.pathFaults, d.sn.pathFaults) {
		d.dirty.nodes[id] = true
	}
	d.pathFaults = d.sn.pathFaults
}

// BackendFault returns the PathFault of the backends that this node reaches through another one, which may be nil.
func (n *NodeView) BackendFault() string {
	switch {
	case n == nil || n.Self:
		return ""
	case n.PathFault != "":
		return n.PathFault
	case n.DropsNewConnections():
		return "the conntrack table of " + n.Name + " is full"
	case n.underlayHas(FaultFlapping):
		return "the link of " + n.Name + " is flapping"
	case n.underlayHas(FaultLoss):
		return "the link of " + n.Name + " loses packets"
	}
	return ""
}

// faultOfAllPaths returns the PathFault that this node's own link gives the backends of all others. n may be nil.
func (n *NodeView) faultOfAllPaths() string {
	if n != nil && n.Self && n.underlayHas(FaultFlapping) {
		return "the link of this node is flapping"
	}
	return ""
}

// underlayHas reports whether the node has confirmed a fault of the link that carries its tunnels, and the quiet period
// has not ended. The node often knows that before its peers' probes do.
func (n *Node) underlayHas(kind FaultKind) bool {
	return slices.ContainsFunc(n.Fitness.Checks, func(c FitnessCheck) bool {
		return c.Kind == kind && c.Penalty >= PenaltyQuiet && c.Scope.Contains(cmp.Or(n.Underlay, n.Advertise))
	})
}

// markPathFaults sets the PathFault of a service's backends. A backend at another site first gets a gateway with a
// good path, if it has one.
func (v *View) markPathFaults(sv *ServiceView) {
	bad := func(p SitePath) bool { return v.NodeByID(p.Gateway).BackendFault() != "" }
	for i := range sv.Backends {
		b := &sv.Backends[i]
		if b.Site != nil {
			slices.SortStableFunc(b.Site.Paths, func(x, y SitePath) int { return compareBool(bad(x), bad(y)) })
		}
		b.PathFault = v.pathFaultOf(b)
	}
}

// pathFaultOf returns the fault of the node through which this one reaches a backend.
func (v *View) pathFaultOf(b *BackendOf) string {
	if b.Site != nil && len(b.Site.Paths) > 0 {
		return v.NodeByID(b.Site.Paths[0].Gateway).BackendFault()
	}
	host := v.NodeByID(b.RunsOn())
	if host == nil || host.Self {
		return ""
	}
	fault := cmp.Or(host.BackendFault(), v.NodeByID(v.Self).faultOfAllPaths())
	if b.Endpoint == "" && (!host.Serving || host.LastResort) { // an endpoint's own state says that
		fault = host.Name + " is down"
	}
	if fault == "" {
		return ""
	}
	e := v.Endpoint(b.Node, b.Endpoint)
	if b.Endpoint == "" {
		endpoints := v.EndpointsAt(b.Addr)
		if i := slices.IndexFunc(endpoints, func(e *EndpointView) bool { return e.Owner == b.Host }); i >= 0 {
			e = endpoints[i]
		}
	}
	if e != nil && v.bypassesOwner(e) {
		return ""
	}
	return fault
}

// bypassesOwner reports whether packets to an endpoint's address avoid its node. A DHCP client on a LAN may be any
// machine there, and an address of a network that each node has for itself is routed to this node's bridge.
func (v *View) bypassesOwner(e *EndpointView) bool {
	nw := v.Network(e.Network)
	return nw != nil && (e.Lease && nw.OnLAN() || nw.Local() && e.Mode != spec.ModeHost)
}
