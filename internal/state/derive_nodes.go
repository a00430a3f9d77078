package state

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"nodenet/spec"
)

// node makes the view of one node, or reports that it is not to be seen.
func (d *derivation) node(id NodeID) (NodeView, bool) {
	n, ok := valueOf[Node](d.sn.tables.get(SelfID(id)))
	if !ok {
		return NodeView{}, false
	}
	live, known := d.sn.live[id]
	switch {
	case id == d.Self:
		live = Live{State: Alive, Since: live.Since, Serving: true}
	case n.Left || live.State == Left || d.gone.Node(id):
		return NodeView{}, false
	case !known:
		// No news since the start: the saved state counts.
		live.Serving = true
	}
	nv := NodeView{ID: id, Node: *n, Self: id == d.Self, State: live.State, Since: live.Since,
		Verdict: verdictOf(live, d.ownership.nodes[id].Why), WireGuard: d.ownership.wireGuards[id]}
	nv.Path = d.sn.pathFaults[id]
	nv.Drain = d.drainOf(id, n)
	for r := range d.sn.tables.scan(ID{Class: Owner, Kind: KindBlock, Owner: id}) {
		if b, ok := valueOf[Block](r); ok && !nv.Refused() && !d.gone.Record(r) && d.ownership.blocks[r.ID].Why == "" {
			x := *b
			if !nv.Self {
				x = b.of(d.ownership.prefixes[b.Network][id])
			}
			nv.Blocks = append(nv.Blocks, x)
		}
	}
	for r := range d.sn.tables.scan(ID{Class: Owner, Kind: KindNetwork, Owner: id}) {
		if n, ok := valueOf[spec.Network](r); ok {
			used := NetworkView{Network: *n}
			if used.encrypt(d.Encryption.Phase); used.Encapsulates() {
				nv.TunnelPorts = append(nv.TunnelPorts, used.TunnelPort())
			}
			if n.DHCP && n.OnLAN() {
				nv.DHCP = append(nv.DHCP, nv.dhcpLAN(n))
			}
		}
	}
	nv.DNSAddrs = d.dnsAddresses(&nv)
	slices.Sort(nv.TunnelPorts)
	nv.TunnelPorts = slices.Compact(nv.TunnelPorts)
	slices.SortFunc(nv.Blocks, func(a, b Block) int {
		return cmp.Or(strings.Compare(a.Network, b.Network), a.Prefix.Addr().Compare(b.Prefix.Addr()))
	})
	return nv, true
}

// nodesStep computes the dirty nodes again.
func (d *derivation) nodesStep() {
	changed, reorder := map[NodeID]*NodeView{}, false
	for id := range d.dirty.nodes {
		was, is := d.old.NodeByID(id), (*NodeView)(nil)
		if n, there := d.node(id); there {
			is = &n
		}
		if reflect.DeepEqual(was, is) {
			continue
		}
		changed[id], d.changed.nodes = is, append(d.changed.nodes, id)
		d.markExplicitOn(was)
		d.markExplicitOn(is)
		if was.ownFaults() != is.ownFaults() {
			d.allServices()
		}
		if !drainedAlike(was, is) {
			d.allServices() // any may have an explicit backend there
		}
		if came := is == nil || was == nil; came || was.Name != is.Name {
			reorder = true
			d.renamed(id)
			d.dirty.owners[id], d.dirty.servers[id] = true, d.dirty.servers[id] || came
			continue
		}
		if was.State != is.State || was.Verdict != is.Verdict || was.Path != is.Path || was.reported() != is.reported() {
			d.dirty.owners[id] = true
		}
		if is.Self || was.Advertise != is.Advertise || was.Underlay != is.Underlay ||
			!slices.Equal(blockRanges(was), blockRanges(is)) {
			d.dirty.networks = true // see addRanges
		}
	}
	if len(changed) == 0 {
		return
	}
	d.changed.Nodes = true
	if reorder {
		d.sortNodes(changed)
	} else {
		d.Nodes = slices.Clone(d.Nodes)
		for id, n := range changed {
			d.Nodes[d.nodeAt[id]] = *n
		}
	}
	d.drained = nil
	d.noWeb = true
	d.noShared = true
	for i := range d.Nodes {
		n := &d.Nodes[i]
		d.noWeb = d.noWeb && n.Web == nil
		d.noShared = d.noShared && !n.sharesAddresses()
		if n.Drained() {
			d.drained = append(d.drained, n)
		}
	}
}

// blockRanges returns the networks and ranges in which a node has blocks.
func blockRanges(n *NodeView) (out []Block) {
	for _, b := range n.Blocks {
		out = append(out, Block{Network: b.Network, Range: b.Range, Range6: b.Range6})
	}
	return slices.Compact(out)
}

// sortNodes builds the list after nodes were added, removed (nil) or renamed.
func (d *derivation) sortNodes(changed map[NodeID]*NodeView) {
	order := make([]*NodeView, 0, len(d.Nodes)+len(changed))
	for i := range d.Nodes {
		if _, ok := changed[d.Nodes[i].ID]; !ok {
			order = append(order, &d.Nodes[i])
		}
	}
	for _, n := range changed {
		if n != nil {
			order = append(order, n)
		}
	}
	slices.SortFunc(order, func(a, b *NodeView) int { return cmp.Or(strings.Compare(a.Name, b.Name), byNodeID(a, b)) })
	d.Nodes, d.nodeConflicts = make([]NodeView, len(order)), nil
	for i, n := range order {
		d.Nodes[i] = *n
		if i > 0 && n.Name == order[i-1].Name {
			d.nodeConflicts = append(d.nodeConflicts, Conflict{
				What: "node " + n.Name, Winner: order[i-1].ID.Short(), Loser: n.ID.Short(),
				Detail: "two nodes have the same name: set `node { name … }` on one of them",
			})
		}
	}
	d.nodeAt, d.marks = indexNodes(d.Nodes), &markCache{byMask: map[uint32]map[NodeID]NodeMark{}}
	d.dirty.conflicts = true // the names of nodes are in other conflicts too
}

func byNodeID(a, b *NodeView) int { return cmp.Compare(a.ID, b.ID) }

// renamed marks what shows the name of a node.
func (d *derivation) renamed(id NodeID) {
	d.dirty.networks = true
	for _, kind := range []Kind{KindService, KindPolicy, KindIngress} {
		for r := range d.sn.tables.scan(ID{Class: Owner, Kind: kind, Owner: id}) {
			kinds[kind].changed(d, edit{r, r})
		}
	}
}
