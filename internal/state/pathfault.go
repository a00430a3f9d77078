package state

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"nodenet/spec"
)

// PathVerdict is what this node has observed of its path to another. The zero value is a good path.
type PathVerdict struct {
	Reason string // why it is broken or very lossy, or was lately
	// Failing is set while the fault lasts. Afterwards the path is only suspected, for a quiet period.
	Failing bool
}

// Worse returns the worse of two verdicts, or either if they are equally bad. Their order makes no difference.
func (v PathVerdict) Worse(other PathVerdict) PathVerdict {
	switch {
	case v.Reason == "", other.Failing && !v.Failing:
		return other
	case other.Reason != "" && other.Failing == v.Failing && other.Reason > v.Reason:
		return other
	}
	return v
}

// SetPathFaults replaces this node's observations of its paths to other nodes; see NodeView.Path. Like liveness,
// they are neither saved nor replicated.
func (s *Store) SetPathFaults(faults map[NodeID]PathVerdict) {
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

// reportedFaults are those of a node's record that concern all its paths. The node often knows them before its peers'
// probes do.
type reportedFaults struct{ conntrack, flapping, loss PathVerdict }

func (n *NodeView) reported() (r reportedFaults) {
	if n.DropsNewConnections() {
		r.conntrack = PathVerdict{Reason: "the conntrack table of " + n.Name + " is full", Failing: true}
	}
	for _, c := range n.Fitness.Checks {
		if c.Penalty < PenaltyQuiet || !c.Scope.Contains(cmp.Or(n.Underlay, n.Advertise)) {
			continue
		}
		switch failing := c.Result == CheckFails; c.Kind {
		case FaultFlapping:
			r.flapping = PathVerdict{Reason: "the link of " + n.Name + " is flapping", Failing: failing}
		case FaultLoss:
			r.loss = PathVerdict{Reason: "the link of " + n.Name + " loses packets", Failing: failing}
		}
	}
	return r
}

// ownFaults returns what this node reports of itself. n may be nil, or another node.
func (n *NodeView) ownFaults() reportedFaults {
	if n == nil || !n.Self {
		return reportedFaults{}
	}
	return n.reported()
}

// verdictOn returns the verdict on the backends that this node reaches through another one, which may be nil. A
// reported fault that both nodes have makes neither's backends better.
func verdictOn(n *NodeView, own *reportedFaults) PathVerdict {
	if n == nil || n.Self {
		return PathVerdict{}
	}
	theirs := n.reported()
	verdict := n.Path
	if own.conntrack.Reason == "" {
		verdict = verdict.Worse(theirs.conntrack)
	}
	if own.loss.Reason == "" {
		verdict = verdict.Worse(theirs.loss)
	}
	if own.flapping.Reason == "" || theirs.flapping.Reason == "" {
		verdict = verdict.Worse(theirs.flapping).Worse(own.flapping)
	}
	return verdict
}

// markPathFaults sets the PathFault of a service's backends. A backend at another site first gets a gateway with a
// good path, if it has one.
func (v *View) markPathFaults(sv *ServiceView) {
	if len(sv.Backends) == 0 {
		return
	}
	own := v.NodeByID(v.Self).ownFaults()
	bad := func(p SitePath) bool { return verdictOn(v.NodeByID(p.Gateway), &own).Reason != "" }
	for i := range sv.Backends {
		b := &sv.Backends[i]
		if b.Site != nil {
			slices.SortStableFunc(b.Site.Paths, func(x, y SitePath) int { return compareBool(bad(x), bad(y)) })
		}
		verdict := v.verdictOnBackend(b, &own)
		b.PathFault = verdict.Reason
		if verdict.Reason != "" && (b.Ready || b.Draining) {
			b.Suspected = !verdict.Failing
		}
	}
}

// verdictOnBackend returns that on the node through which this one reaches a backend.
func (v *View) verdictOnBackend(b *BackendOf, own *reportedFaults) PathVerdict {
	if b.Site != nil && len(b.Site.Paths) > 0 {
		return verdictOn(v.NodeByID(b.Site.Paths[0].Gateway), own)
	}
	host := v.NodeByID(b.RunsOn())
	if host == nil || host.Self {
		return PathVerdict{}
	}
	verdict := verdictOn(host, own)
	if b.Endpoint == "" && host.Verdict.Standing >= LastResort { // an endpoint's own state says that
		verdict = PathVerdict{Reason: host.Name + " is down", Failing: true}
	}
	if verdict.Reason == "" {
		return verdict
	}
	e := v.Endpoint(b.Node, b.Endpoint)
	if b.Endpoint == "" {
		endpoints := v.EndpointsAt(b.Addr)
		if i := slices.IndexFunc(endpoints, func(e *EndpointView) bool { return e.Owner == b.Host }); i >= 0 {
			e = endpoints[i]
		}
	}
	if e != nil && v.bypassesOwner(e) {
		return PathVerdict{}
	}
	return verdict
}

// bypassesOwner reports whether packets to an endpoint's address avoid its node. A DHCP client on a LAN may be any
// machine there, and an address of a network that each node has for itself is routed to this node's bridge.
func (v *View) bypassesOwner(e *EndpointView) bool {
	nw := v.Network(e.Network)
	return nw != nil && (e.Lease && nw.OnLAN() || nw.Local() && e.Mode != spec.ModeHost)
}
