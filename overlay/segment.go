package overlay

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// On an Ethernet segment the tunnel device is a port of the bridge, so that frames between
// workloads pass as on one switch. What a node itself sends or forwards (translated
// connections, replies to clients outside) takes the routes to the blocks as in other networks:
// the workload's node has to see those packets.
//
//	frame to a workload        its MAC leads to its node, by the records
//	frame to another machine   its MAC is learned
//	broadcasts, unknown MACs   a copy to each node of the network, or one to the multicast group

// anyMAC is the entry for broadcasts and MACs that a tunnel does not know.
const anyMAC = "00:00:00:00:00:00"

// floods reports whether it is one of the entries that all get a copy.
func (n Neighbor) floods() bool { return n.FDB && n.MAC == anyMAC }

// segment plans where the frames of a segment go.
func (d *deriver) segment(n *state.NetworkView, ends map[state.NodeID]netip.Addr, src netip.Addr) {
	dev := TunnelName(n.Name)
	if _, ok := d.p.link(dev); !ok {
		return
	}
	flood := func(to netip.Addr) {
		d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: dev, Addr: to, MAC: anyMAC, FDB: true})
	}
	for _, a := range n.Remotes {
		if a != d.l.Underlay && a.Is4() == d.l.Underlay.Is4() {
			flood(a)
		}
	}
	nodes := map[state.NodeID]*state.NodeView{}
	for i := range d.v.Nodes {
		node := &d.v.Nodes[i]
		if node.ID != d.l.Self && !ends[node.ID].IsValid() {
			continue
		}
		nodes[node.ID] = node
		if node.ID != d.l.Self && !n.Group.IsValid() && !slices.Contains(n.Remotes, End(n, node)) &&
			slices.ContainsFunc(node.Blocks, func(b state.Block) bool { return b.Network == n.Name }) {
			flood(End(n, node))
		}
	}
	_, joined := d.p.link(n.BridgeName())
	seen := map[string]bool{}
	for e := range d.v.EndpointsOn(n.Name) {
		node := nodes[e.Owner]
		if node == nil || e.Refused != "" || e.Standby() {
			continue
		}
		if e.Lease || e.Leases() {
			d.moved(n, node, e, src)
		}
		if joined && hasEntry(e, d.l.Self) && !seen[e.MAC] {
			seen[e.MAC] = true
			d.p.Neighbors = append(d.p.Neighbors, segmentEntry(n, node, e))
		}
	}
}

// hasEntry reports whether the tunnel of a segment is told which node has an endpoint's MAC.
func hasEntry(e *state.EndpointView, self state.NodeID) bool {
	return !e.Lease && e.Owner != self && e.HostIf != "" && e.Refused == "" && !e.Standby()
}

func segmentEntry(n *state.NetworkView, node *state.NodeView, e *state.EndpointView) Neighbor {
	return Neighbor{Dev: TunnelName(n.Name), Addr: End(n, node), MAC: e.MAC, FDB: true, Bridged: true}
}

// hasMoved reports whether a machine's address lies outside the blocks of its node.
func hasMoved(node *state.NodeView, a netip.Addr) bool {
	return a.Is4() && !slices.ContainsFunc(node.Blocks, func(b state.Block) bool { return b.Prefix.Contains(a) })
}

// moved plans a route to a machine that has taken its address to another node, such as a virtual
// machine.
func (d *deriver) moved(n *state.NetworkView, node *state.NodeView, e *state.EndpointView, src netip.Addr) {
	for _, a := range e.Addrs {
		r := Route{Prefix: netip.PrefixFrom(a, a.BitLen()), Src: src, Network: n.Name}
		if !n.Prefix.Contains(a) || !hasMoved(node, a) {
			continue
		}
		if node.ID == d.l.Self {
			r.Dev = n.BridgeName()
		} else if r.Via, r.Node, r.Name = End(n, node), node.ID, node.Name; !d.choose(n, node, &r) {
			continue
		}
		d.p.Routes = append(d.p.Routes, r)
		if twin := n.Twin(a); slices.Contains(e.Addrs, twin) {
			bridge, _ := d.p.link(n.BridgeName())
			if r6, ok := d.twinRoute(n, node, r, netip.PrefixFrom(twin, 128), bridge.Addr6()); ok {
				d.p.Routes = append(d.p.Routes, r6)
			}
		}
	}
}
