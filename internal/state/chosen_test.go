package state

import (
	"fmt"
	"testing"
)

// TestChosen: all agree, the tasks are spread, and a node that goes moves only
// its own.
func TestChosen(t *testing.T) {
	view := func(self NodeID, dead NodeID) *View {
		v := &View{Self: self}
		for _, id := range []NodeID{"n1", "n2", "n3", "n4"} {
			nv := NodeView{ID: id, State: Alive, Self: id == self}
			if id == dead {
				nv.State = Dead
			}
			v.Nodes = append(v.Nodes, nv)
		}
		return v
	}
	does := map[NodeID]int{}
	for i := range 200 {
		task := fmt.Sprint("task ", i)
		id := view("n1", "").Chosen(task, nil)
		does[id]++
		if other := view("n2", "").Chosen(task, nil); other != id {
			t.Errorf("%s: n1 chooses %s, n2 chooses %s", task, id, other)
		}
		if now := view("n1", "n4").Chosen(task, nil); now == "n4" || id != "n4" && now != id {
			t.Errorf("%s: moved from %s to %s when n4 died", task, id, now)
		}
	}
	for _, id := range []NodeID{"n1", "n2", "n3", "n4"} {
		if does[id] < 20 {
			t.Errorf("%s does %d of 200 tasks", id, does[id])
		}
	}
	if id := view("n1", "").Chosen("task", func(*NodeView) bool { return false }); id != "" {
		t.Errorf("%s does what no node may", id)
	}
	if id := view("n3", "").Chosen("task", func(n *NodeView) bool { return n.ID == "n2" }); id != "n2" {
		t.Errorf("chose %q, want the one that may", id)
	}
}

// TestRanked: the order is that in which nodes are chosen when the ones before them are gone.
func TestRanked(t *testing.T) {
	v := &View{}
	for i := range 5 {
		v.Nodes = append(v.Nodes, NodeView{ID: NodeID(fmt.Sprint("n", i)), State: Alive})
	}
	for i := range 20 {
		task, gone := fmt.Sprint("task ", i), map[NodeID]bool{}
		list := v.Ranked(task, func(n *NodeView) bool { return n.ID != "n2" })
		if len(list) != 4 {
			t.Fatalf("%s: %d nodes, want 4", task, len(list))
		}
		for _, n := range list {
			next := v.Chosen(task, func(n *NodeView) bool { return n.ID != "n2" && !gone[n.ID] })
			if next != n.ID {
				t.Errorf("%s: without %v %s is chosen, ranked is %s", task, gone, next, n.ID)
			}
			gone[n.ID] = true
		}
	}
}
