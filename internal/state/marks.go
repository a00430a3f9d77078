package state

import (
	"cmp"
	"math/bits"
	"slices"
	"sync"
)

// maxMarks bounds the number of nodes that have a mark, and so the rules for them.
const maxMarks = 1<<12 - 1

// NodeMark stands for a node in the marks of packets and connections.
type NodeMark struct {
	Nth  int // from 1
	Bits uint32
}

// Marks gives each node a value within the bits of mask, that is neither 0 nor mask itself,
// which package lb has for connections that are to end. With it, a node notes by which
// other node a connection came. A node that comes or goes changes the
// marks of hardly any other. If there are more nodes than values, some have none.
// The caller must not change the result.
func (v *View) Marks(mask uint32) map[NodeID]NodeMark {
	if v.marks == nil {
		return v.assignMarks(mask)
	}
	v.marks.Lock()
	defer v.marks.Unlock()
	if v.marks.byMask[mask] == nil {
		v.marks.byMask[mask] = v.assignMarks(mask)
	}
	return v.marks.byMask[mask]
}

// markCache holds the results of Marks for one set of nodes.
type markCache struct {
	sync.Mutex
	byMask map[uint32]map[NodeID]NodeMark
}

func (v *View) assignMarks(mask uint32) map[NodeID]NodeMark {
	most := uint64(min(1<<bits.OnesCount32(mask)-2, maxMarks))
	if mask == 0 || most == 0 {
		return nil
	}
	type ranked struct {
		by uint64
		id NodeID
	}
	nodes := make([]ranked, len(v.Nodes))
	for i := range v.Nodes {
		nodes[i] = ranked{Preference("mark", v.Nodes[i].ID), v.Nodes[i].ID}
	}
	slices.SortFunc(nodes, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.by, b.by), cmp.Compare(a.id, b.id)) })
	marks, taken := make(map[NodeID]NodeMark, len(nodes)), make(map[uint64]bool, len(nodes))
	for _, r := range nodes[:min(len(nodes), int(most))] {
		n := r.by % most
		for taken[n] {
			n = (n + 1) % most
		}
		taken[n] = true
		marks[r.id] = NodeMark{int(n + 1), spread(uint32(n+1), mask)}
	}
	return marks
}

// spread puts the bits of n, from the lowest on, at the places of the bits of mask.
func spread(n, mask uint32) (out uint32) {
	for ; mask != 0 && n != 0; n >>= 1 {
		bit := mask & -mask
		if n&1 != 0 {
			out |= bit
		}
		mask &^= bit
	}
	return out
}
