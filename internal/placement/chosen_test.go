package placement

import (
	"fmt"
	"slices"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestChosen: all agree, the tasks are spread, and a node that goes moves only
// its own.
func TestChosen(t *testing.T) {
	view := func(self state.NodeID, dead state.NodeID) *state.View {
		v := &state.View{Self: self}
		for _, id := range []state.NodeID{"n1", "n2", "n3", "n4"} {
			nv := state.NodeView{ID: id, State: state.Alive, Self: id == self}
			if id == dead {
				nv.State = state.Dead
			}
			v.Nodes = append(v.Nodes, nv)
		}
		return v
	}
	does := map[state.NodeID]int{}
	for i := range 200 {
		task := fmt.Sprint("task ", i)
		id := Chosen(view("n1", ""), task, nil)
		does[id]++
		if other := Chosen(view("n2", ""), task, nil); other != id {
			t.Errorf("%s: n1 chooses %s, n2 chooses %s", task, id, other)
		}
		if now := Chosen(view("n1", "n4"), task, nil); now == "n4" || id != "n4" && now != id {
			t.Errorf("%s: moved from %s to %s when n4 died", task, id, now)
		}
	}
	for _, id := range []state.NodeID{"n1", "n2", "n3", "n4"} {
		if does[id] < 20 {
			t.Errorf("%s does %d of 200 tasks", id, does[id])
		}
	}
	if id := Chosen(view("n1", ""), "task", func(*state.NodeView) bool { return false }); id != "" {
		t.Errorf("%s does what no node may", id)
	}
	if id := Chosen(view("n3", ""), "task", func(n *state.NodeView) bool { return n.ID == "n2" }); id != "n2" {
		t.Errorf("chose %q, want the one that may", id)
	}
}

// TestRanked: the order is that in which nodes are chosen when the ones before them are gone.
func TestRanked(t *testing.T) {
	v := &state.View{}
	for i := range 5 {
		v.Nodes = append(v.Nodes, state.NodeView{ID: state.NodeID(fmt.Sprint("n", i)), State: state.Alive})
	}
	for i := range 20 {
		task, gone := fmt.Sprint("task ", i), map[state.NodeID]bool{}
		list := v.Ranked(task, func(n *state.NodeView) bool { return n.ID != "n2" })
		if len(list) != 4 {
			t.Fatalf("%s: %d nodes, want 4", task, len(list))
		}
		for _, n := range list {
			next := Chosen(v, task, func(n *state.NodeView) bool { return n.ID != "n2" && !gone[n.ID] })
			if next != n.ID {
				t.Errorf("%s: without %v %s is chosen, ranked is %s", task, gone, next, n.ID)
			}
			gone[n.ID] = true
		}
	}
}

func TestDrainedNodeIsChosenLast(t *testing.T) {
	v := &state.View{Nodes: []state.NodeView{
		{ID: "a", State: state.Alive, Drain: &state.Drain{}},
		{ID: "b", State: state.Alive},
		{ID: "c", State: state.Alive},
	}}
	for i := range 50 {
		task := fmt.Sprint("task ", i)
		ranked := v.Ranked(task, (*state.NodeView).Available)
		if id := Chosen(v, task, nil); id == "a" || ranked[0].ID != id || ranked[2].ID != "a" {
			t.Fatalf("%s: %s is chosen, and %s ranked last", task, id, ranked[2].ID)
		}
	}
	if id := Chosen(&state.View{Nodes: slices.Clone(v.Nodes[:1])}, "task", nil); id != "a" {
		t.Errorf("the last node is drained, and %q is chosen", id)
	}
	for i, at := range []spec.Time{1, 3, 2} {
		v.Nodes[i].Drain = &state.Drain{At: at}
	}
	for i := range 50 {
		if id := Chosen(v, fmt.Sprint("task ", i), nil); id != "b" {
			t.Fatalf("task %d: %s is chosen, want b, which was drained last", i, id)
		}
	}
}
