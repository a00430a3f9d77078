package state

import (
	"fmt"
	"math/bits"
	"testing"
)

func TestMarks(t *testing.T) {
	view := func(n int) *View {
		v := &View{}
		for i := range n {
			v.Nodes = append(v.Nodes, NodeView{ID: NodeID(fmt.Sprintf("node%d", i))})
		}
		return v
	}
	for _, c := range []struct {
		mask        uint32
		nodes, have int
	}{{0xff000000, 200, 200}, {0xff000000, 300, 254}, {0x80000001, 5, 2}, {0x80000000, 5, 0}, {0, 5, 0}} {
		marks, seen := view(c.nodes).Marks(c.mask), map[uint32]bool{}
		for id, m := range marks {
			if m.Bits == 0 || m.Bits == c.mask || m.Bits&^c.mask != 0 || seen[m.Bits] || m.Nth < 1 || m.Nth >= 1<<bits.OnesCount32(c.mask) {
				t.Errorf("mask %#x: %s has %+v", c.mask, id, m)
			}
			seen[m.Bits] = true
		}
		if len(marks) != c.have {
			t.Errorf("mask %#x: %d of %d nodes have a mark, want %d", c.mask, len(marks), c.nodes, c.have)
		}
	}
	before, after, moved := view(20).Marks(0xff000000), view(21).Marks(0xff000000), 0
	for id, m := range before {
		if after[id] != m {
			moved++
		}
	}
	if moved > 2 {
		t.Errorf("one more node changes %d marks", moved)
	}
}
