package state

import (
	"context"
	"maps"
	"slices"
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
	case n.PathFault == "" && n.DropsNewConnections():
		return "the conntrack table of " + n.Name + " is full"
	}
	return n.PathFault
}

// faultyBackendsStep marks the services in which a backend has another PathFault now. It reads the services only after
// a change of a faulty node, or of its endpoints.
func (d *derivation) faultyBackendsStep() {
	affected := false
	for _, id := range d.changed.nodes {
		at, was := slices.BinarySearch(d.faulty, id)
		is := d.NodeByID(id).BackendFault() != ""
		affected = affected || was || is
		switch {
		case is && !was:
			d.faulty = slices.Insert(slices.Clone(d.faulty), at, id)
		case was && !is:
			d.faulty = slices.Delete(slices.Clone(d.faulty), at, at+1)
		}
	}
	if !affected && len(d.faulty) == 0 {
		return
	}
	moved := func(ref endpointRef) bool { return slices.Contains(d.faulty, ref.owner) }
	if !affected && !d.changed.Networks && !slices.ContainsFunc(d.changed.endpoints, moved) {
		return
	}
	outdated := func(b BackendOf) bool { return b.PathFault != d.pathFaultOf(&b) }
	for s := range d.old.Services() {
		if slices.ContainsFunc(s.Backends, outdated) {
			d.dirty.services[s.Key()] = true
		}
	}
}

// markPathFaults sets the PathFault of a service's backends. A backend at another site first gets a gateway with a
// good path, if it has one.
func (v *View) markPathFaults(sv *ServiceView) {
	if len(v.faulty) == 0 {
		return
	}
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
	if b.Endpoint != "" {
		fault := v.NodeByID(b.Node).BackendFault()
		if fault == "" || v.bypassesOwner(v.Endpoint(b.Node, b.Endpoint)) {
			return ""
		}
		return fault
	}
	for _, id := range v.faulty {
		if n := v.NodeByID(id); slices.Contains(n.HostAddrs(), b.Addr) {
			return n.BackendFault()
		}
	}
	for _, e := range v.EndpointsAt(b.Addr) {
		fault := v.NodeByID(e.Owner).BackendFault()
		if nw := v.Network(e.Network); fault != "" && e.Refused == "" && (nw == nil || !nw.Local()) && !v.bypassesOwner(e) {
			return fault
		}
	}
	return ""
}

// bypassesOwner reports whether an endpoint, which may be nil, is a DHCP client on a LAN: any machine there, whose
// packets do not pass the node that gave it the lease.
func (v *View) bypassesOwner(e *EndpointView) bool {
	if e == nil || !e.Lease {
		return false
	}
	nw := v.Network(e.Network)
	return nw != nil && nw.OnLAN()
}
