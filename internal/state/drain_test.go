package state

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

func TestBackendsOfDrainedNodes(t *testing.T) {
	drained := &NodeView{ID: "b", Node: Node{Name: "node2"}, Drain: &Drain{}}
	v := NewView(View{Nodes: []NodeView{{ID: "a"}, *drained}, drained: []*NodeView{drained}}, nil, nil)
	on := func(n NodeID, addr string, targets ...uint16) BackendOf {
		return BackendOf{Node: n, Ready: true, Addr: netip.MustParseAddr(addr), Targets: targets}
	}
	const v4, v6 = "192.0.2.1", "2001:db8::1"
	failed, closed := on("a", v4, 80), on("a", v4, 80)
	failed.Ready, closed.Closed = false, []int{0}
	for name, tt := range map[string]struct {
		other, own BackendOf
		drains     bool
	}{
		"another node serves":           {on("a", v4, 80), on("b", v4, 80), true},
		"a host outside serves":         {on("", v4, 80), on("b", v4, 80), true},
		"a service without ports":       {on("a", v4), on("b", v4), true},
		"both are on the node":          {on("b", v4, 80), on("b", v4, 80), false},
		"the other is not ready":        {failed, on("b", v4, 80), false},
		"the other's port is closed":    {closed, on("b", v4, 80), false},
		"the other lacks a port":        {on("a", v4, 80, 0), on("b", v4, 80, 443), false},
		"the other lacks an IP version": {on("a", v4, 80), on("b", v6, 80), false},
	} {
		sv := &ServiceView{Backends: []BackendOf{tt.other, tt.own}}
		v.drainNodes(sv)
		if b := sv.Backends[1]; b.Draining != tt.drains || b.Ready == tt.drains || b.OnDrained != "b" ||
			tt.drains && b.Why != "node2 is drained" || sv.Backends[0].Ready != tt.other.Ready {
			t.Errorf("%s: %+v, want draining: %v", name, sv.Backends, tt.drains)
		}
	}
}

func TestNodeDrainedLastKeepsTheDuties(t *testing.T) {
	v := &View{nodeAt: map[NodeID]int{}, Nodes: []NodeView{{ID: "a", State: Alive, Drain: &Drain{At: 1}},
		{ID: "b", State: Alive, Drain: &Drain{At: 3}}, {ID: "c", State: Alive, Drain: &Drain{At: 2}}}}
	for i := range v.Nodes {
		v.nodeAt[v.Nodes[i].ID], v.drained = i, append(v.drained, &v.Nodes[i])
	}
	for i := range 50 {
		if id := v.Ranked(fmt.Sprint("task ", i), (*NodeView).Available)[0].ID; id != "b" {
			t.Fatalf("task %d: %s is chosen, want b", i, id)
		}
	}
	on := func(n NodeID, targets ...uint16) BackendOf {
		return BackendOf{Node: n, Ready: true, Addr: netip.MustParseAddr("192.0.2.1"), Targets: targets}
	}
	for _, tt := range []struct {
		backends []BackendOf
		want     []NodeID
	}{
		{[]BackendOf{on("a", 80), on("b", 80), on("c", 80), on("b", 80)}, []NodeID{"b", "b"}},
		{[]BackendOf{on("a", 80), {Node: "b"}, on("c", 80)}, []NodeID{"c"}},
		{[]BackendOf{on("a", 80, 443), on("b", 80, 0), on("c", 80, 0)}, []NodeID{"a", "b"}},
	} {
		v.drainNodes(&ServiceView{Backends: tt.backends})
		var got []NodeID
		for _, b := range tt.backends {
			if b.Ready {
				got = append(got, b.Node)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("backends on %v are ready, want %v", got, tt.want)
		}
	}
	if drainedAlike(&v.Nodes[0], &v.Nodes[1]) {
		t.Error("a drain of another time does not derive the backends again")
	}
}
