package overlay

import (
	"cmp"
	"slices"
	"testing"

	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

func TestDifferences(t *testing.T) {
	type entry struct{ key, value int }
	byKey := func(a, b entry) int { return cmp.Compare(a.key, b.key) }
	was := []entry{{1, 1}, {2, 1}, {4, 1}, {5, 1}, {8, 1}}
	now := []entry{{1, 1}, {2, 2}, {3, 1}, {5, 1}, {9, 1}, {10, 1}}
	gone, come := differences(was, now, byKey)
	if want := []entry{{2, 1}, {4, 1}, {8, 1}}; !slices.Equal(gone, want) {
		t.Errorf("only before: %v, want %v", gone, want)
	}
	if want := []entry{{2, 2}, {3, 1}, {9, 1}, {10, 1}}; !slices.Equal(come, want) {
		t.Errorf("only now: %v, want %v", come, want)
	}
	if gone, come := differences(was, was, byKey); len(gone)+len(come) > 0 {
		t.Errorf("between equal lists: %v and %v", gone, come)
	}
}

// A new block, of this node or another, is applied without a listing. The result needs no repair.
func TestNewBlocksAreSteps(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 2)
	c.once()
	ov := c.nodes[0].ov
	ov.watched.Store(true)
	if err := ov.loop.Pass(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.view.Nodes[1].Blocks = append(c.view.Nodes[1].Blocks, state.Block{Network: "pods", Prefix: block(7)})
	p := c.plan(0)
	bridge := &p.Links[slices.IndexFunc(p.Links, func(l link.Link) bool { return l.Name == "nn-pods" })]
	bridge.Addrs, p.Networks[0].Blocks = append(bridge.Addrs, pfx("10.244.9.1/24")), append(p.Networks[0].Blocks, pfx("10.244.9.0/24"))
	p.Sysctls = shareForwarding(p.Sysctls, ov.shared)
	if ops, _, ok := ov.step(t.Context(), &p); !ok || ops != 2 {
		t.Fatalf("step: %d operations, done: %t; want an address and a route", ops, ok)
	}
	if ops, _, err := ov.apply(t.Context(), &p); err != nil || ops != 0 {
		t.Errorf("%d operations were left: %v", ops, err)
	}
}
