package announce

import (
	"slices"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

func drained(list []state.NodeView, which ...int) []state.NodeView {
	list = slices.Clone(list)
	for _, i := range which {
		list[i-1].Drain = &state.Drain{}
	}
	return list
}

// The order for 192.0.2.202 is node2, node3, node1.
func TestOwnerWithDrainedNodes(t *testing.T) {
	web, local := svc("web", addrN(202)), svc("web", addrN(202))
	local.Outside = spec.PolicyLocal
	local.Backends = []state.BackendOf{{Addr: addrN(50), Node: idN(2), OnDrained: idN(2), Draining: true},
		{Addr: addrN(51), Ready: true}}
	for name, tt := range map[string]struct {
		view *state.View
		want string
	}{
		"the owner":                     {viewOf(1, drained(nodes(3), 2), web), "node3"},
		"all":                           {viewOf(1, drained(nodes(3), 1, 2, 3), web), "node2"},
		"the last living one":           {viewOf(1, dead(drained(nodes(3), 1), 2, 3), web), "node1"},
		"the only one with a backend":   {viewOf(1, drained(nodes(3), 2), local), "node2"},
		"the holder of the web address": {viewOf(1, drained(webNodes(2, 1, 0), 1)), "node2"},
		"the only entry that answers":   {viewOf(1, drained(down(webNodes(0, 1, 0), 2, 3), 1)), "node1"},
	} {
		if got := owner(tt.view); got != tt.want {
			t.Errorf("%s is drained: owner %s, want %s", name, got, tt.want)
		}
	}
}

func TestFormerOwner(t *testing.T) {
	all, web := nodes(3), svc("web", addrN(202))
	for name, tt := range map[string]struct {
		self  int
		steps [][]state.NodeView
		want  state.NodeID
	}{
		"a drain":              {3, [][]state.NodeView{all, drained(all, 2), drained(all, 2, 1)}, idN(2)},
		"its end":              {2, [][]state.NodeView{drained(all, 2), all}, idN(3)},
		"a death":              {3, [][]state.NodeView{all, dead(nodes(3), 2)}, ""},
		"the drained one dies": {3, [][]state.NodeView{all, drained(all, 2), dead(drained(all, 2), 2), drained(all, 2)}, ""},
		"the address moves on": {3, [][]state.NodeView{all, drained(all, 2), all}, ""},
	} {
		a := &announcer{s: &Speaker{}}
		for _, step := range tt.steps {
			was := a.plan
			a.s.plan = Elect(viewOf(tt.self, step, web))
			a.plan = &a.s.plan.Addrs[0]
			a.noteFormer(was)
		}
		if a.former != tt.want {
			t.Errorf("%s: connections go to %q, want %q", name, a.former, tt.want)
		}
	}
}

func TestNodeDrainedLastKeepsTheAddress(t *testing.T) {
	for last, want := range []string{"node1", "node2", "node3"} {
		plain, entries := drained(nodes(3), 1, 2, 3), drained(webNodes(2, 1, 0), 1, 2, 3)
		plain[last].Drain.At, entries[last].Drain.At = 1, 1
		if a, b := owner(viewOf(1, plain, svc("web", addrN(202)))), owner(viewOf(1, entries)); a != want || b != want {
			t.Errorf("owners %s and, of the web entry, %s; want %s", a, b, want)
		}
	}
}
