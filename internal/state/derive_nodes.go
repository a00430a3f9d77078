package state

import (
	"cmp"
	"maps"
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
	nv := NodeView{ID: id, Node: *n, State: live.State, Since: live.Since, Serving: live.Serving,
		Flapping: live.Flapping, Refused: d.ownership.nodes[id].Why, WireGuard: d.ownership.wireGuards[id]}
	nv.Drain, _ = valueOf[Drain](d.sn.tables.get(DrainID(id)))
	switch {
	case id == d.Self:
		nv.Self, nv.State, nv.Serving = true, Alive, true
	case n.Left || live.State == Left || d.gone.Node(id):
		return NodeView{}, false
	case !known:
		// No news since the start: the saved state counts.
		nv.Serving = true
	}
	for r := range d.sn.tables.scan(ID{Class: Owner, Kind: KindBlock, Owner: id}) {
		if b, ok := valueOf[Block](r); ok && nv.Refused == "" && !d.gone.Record(r) && d.ownership.blocks[r.ID].Why == "" {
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
				nv.DHCP = append(nv.DHCP, DHCPLAN{n.Name, n.DNSAddress})
			}
		}
	}
	slices.Sort(nv.TunnelPorts)
	nv.TunnelPorts = slices.Compact(nv.TunnelPorts)
	slices.SortFunc(nv.Blocks, func(a, b Block) int {
		return cmp.Or(strings.Compare(a.Network, b.Network), a.Prefix.Addr().Compare(b.Prefix.Addr()))
	})
	return nv, true
}

// nodesStep computes the dirty nodes again.
func (d *derivation) nodesStep() {
	if len(d.dirty.nodes) == 0 {
		return
	}
	byID := maps.Clone(d.nodeByID)
	for id := range d.dirty.nodes {
		was := d.old.nodeByID[id]
		is, there := d.node(id)
		switch {
		case !there && was == nil, there && was != nil && reflect.DeepEqual(*was, is):
			continue
		case there:
			byID[id] = &is
		default:
			delete(byID, id)
		}
		d.changed.Nodes = true
		if !drainedAlike(was, byID[id]) {
			d.allServices() // any may have an explicit backend there
		}
		if came := !there || was == nil; came || was.Name != is.Name {
			d.renamed(id)
			d.dirty.owners[id], d.dirty.servers[id] = true, d.dirty.servers[id] || came
		} else if was.State != is.State || was.Serving != is.Serving || was.Flapping != is.Flapping ||
			was.Refused != is.Refused {
			d.dirty.owners[id] = true
		}
	}
	if !d.changed.Nodes {
		return
	}
	d.dirty.networks = true // their ranges are those of all blocks
	nodes := make([]NodeView, 0, len(byID))
	for _, n := range byID {
		nodes = append(nodes, *n)
	}
	slices.SortFunc(nodes, func(a, b NodeView) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	d.Nodes, d.nodeByID, d.nodeConflicts = nodes, make(map[NodeID]*NodeView, len(nodes)), nil
	d.drained = nil
	for i := range nodes {
		n := &nodes[i]
		d.nodeByID[n.ID] = n
		if n.Drained() {
			d.drained = append(d.drained, n)
		}
		if i > 0 && n.Name == nodes[i-1].Name {
			d.nodeConflicts = append(d.nodeConflicts, Conflict{
				What: "node " + n.Name, Winner: nodes[i-1].ID.Short(), Loser: n.ID.Short(),
				Detail: "two nodes have the same name: set `node { name … }` on one of them",
			})
		}
	}
	// The names of nodes are in other conflicts too.
	d.dirty.conflicts = true
}

// renamed marks what shows the name of a node.
func (d *derivation) renamed(id NodeID) {
	d.dirty.networks, d.dirty.policies, d.dirty.ingress = true, true, true
	for r := range d.sn.tables.scan(ID{Class: Owner, Kind: KindService, Owner: id}) {
		d.dirty.services[r.ID.Key] = true
	}
}
