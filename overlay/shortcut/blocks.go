package shortcut

import (
	"cmp"
	"net/netip"

	"nodenet/internal/state"
)

// block is an element of the kernel's maps.
type block struct {
	prefix netip.Prefix
	node   state.NodeID
	blockValue
}

// blockMaps is implemented by kernel.
type blockMaps interface {
	putBlock(netip.Prefix, blockValue) error
	deleteBlock(netip.Prefix) error
}

// blocks follows the view, and remembers what the maps hold. A block gets a new ID with each change, so no answer
// to an earlier probe counts for it.
type blocks struct {
	byPrefix map[netip.Prefix]*block
	byID     map[uint32]*block
	ofNode   map[state.NodeID][]netip.Prefix
	lastID   uint32
}

func newBlocks() *blocks {
	return &blocks{byPrefix: map[netip.Prefix]*block{}, byID: map[uint32]*block{},
		ofNode: map[state.NodeID][]netip.Prefix{}}
}

// affected returns the nodes whose blocks may differ between two views. was may be nil.
func (bs *blocks) affected(was, v *state.View) (nodes []state.NodeID) {
	c := v.Since(was)
	if !c.All && !c.Networks {
		for _, x := range c.Members {
			nodes = append(nodes, cmp.Or(x.New, x.Old).ID)
		}
		return nodes
	}
	for id := range bs.ofNode {
		if v.NodeByID(id) == nil {
			nodes = append(nodes, id)
		}
	}
	for i := range v.Nodes {
		nodes = append(nodes, v.Nodes[i].ID)
	}
	return nodes
}

// update makes the maps hold the blocks that some nodes have in a view. tunnels are the interfaces' indexes by
// network. Unchanged blocks are not touched.
func (bs *blocks) update(maps blockMaps, v *state.View, nodes []state.NodeID, tunnels map[string]int) error {
	for _, id := range nodes {
		was := bs.ofNode[id]
		delete(bs.ofNode, id)
		wanted := map[netip.Prefix]bool{}
		for _, b := range v.ShortcutBlocks(v.NodeByID(id)) {
			if tunnels[b.Network] == 0 {
				continue
			}
			value := blockValue{Tunnel: uint32(tunnels[b.Network]), MAC: [6]byte(id.VTEPMAC())}
			if id == v.Self {
				value.Own = 1
			}
			if err := bs.put(maps, block{prefix: b.Prefix, node: id, blockValue: value}); err != nil {
				return err
			}
			wanted[b.Prefix] = true
			bs.ofNode[id] = append(bs.ofNode[id], b.Prefix)
		}
		for _, p := range was {
			old := bs.byPrefix[p]
			if wanted[p] || old == nil || old.node != id { // it may have moved to a node that came earlier
				continue
			}
			if err := maps.deleteBlock(p); err != nil {
				return err
			}
			delete(bs.byPrefix, p)
			delete(bs.byID, old.ID)
		}
	}
	return nil
}

func (bs *blocks) put(maps blockMaps, b block) error {
	if old := bs.byPrefix[b.prefix]; old != nil {
		b.ID = old.ID
		if b == *old {
			return nil
		}
		delete(bs.byID, old.ID)
	}
	bs.lastID++
	b.ID = bs.lastID
	bs.byPrefix[b.prefix] = &b
	bs.byID[b.ID] = &b
	return maps.putBlock(b.prefix, b.blockValue)
}
