package state

import (
	"cmp"
	"hash/fnv"
	"slices"
)

// Ranked returns the nodes that may do a task in the order in which they are
// chosen: the second is the one that placement.Chosen returns without the first.
func (v *View) Ranked(task string, may func(*NodeView) bool) []*NodeView {
	type rank struct {
		node       int
		preference uint64
	}
	var ranks []rank
	for i := range v.Nodes {
		if n := &v.Nodes[i]; may(n) {
			ranks = append(ranks, rank{i, Preference(task, n.ID)})
		}
	}
	slices.SortFunc(ranks, func(a, b rank) int {
		if a.preference != b.preference {
			return cmp.Compare(b.preference, a.preference)
		}
		return cmp.Compare(v.Nodes[a.node].ID, v.Nodes[b.node].ID)
	})
	var list, drained []*NodeView
	for _, r := range ranks {
		if n := &v.Nodes[r.node]; n.Drained() {
			drained = append(drained, n)
		} else {
			list = append(list, n)
		}
	}
	slices.SortStableFunc(drained, DrainedLast)
	return append(list, drained...)
}

// Preference is the hash of a node and a task (rendezvous hashing).
func Preference(task string, id NodeID) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id))
	h.Write([]byte(task))
	return mix(h.Sum64())
}

// mix spreads a sum over all 64 bits (the finalizer of MurmurHash3). The last
// bytes that FNV takes in hardly reach its upper ones: without this, one node
// would get nearly all tasks whose names begin alike.
func mix(h uint64) uint64 {
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// Available reports whether a node can do something for the others: it is this
// one, or alive as far as this one sees.
func (n *NodeView) Available() bool { return n.Self || n.State == Alive }

// Living reports whether a node answers, or did a moment ago.
func (l Liveness) Living() bool { return l == Alive || l == Suspect }
