package overlay

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A Planner returns what Derive does, and keeps its routes when a node only dies or returns.
func TestPlannerAgrees(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := testView(rapid.SampledFrom([]string{spec.OverlayVXLAN, spec.OverlayAuto, spec.OverlayRoutes, spec.OverlayEthernet}).Draw(t, "overlay"))
		l := testLocal()
		l.Marks = rapid.SampledFrom([]uint32{0, 0xff000000}).Draw(t, "marks")
		var pl Planner
		last := pl.Plan(v, l)
		for range 10 {
			next := *v
			next.Nodes = slices.Clone(v.Nodes)
			i := rapid.IntRange(1, len(v.Nodes)-1).Draw(t, "node")
			n, what := &next.Nodes[i], rapid.SampledFrom([]string{"state", "blocks", "address"}).Draw(t, "what")
			switch what {
			case "state":
				n.State = rapid.SampledFrom([]state.Liveness{state.Alive, state.Dead}).Draw(t, what)
			case "blocks":
				n.Blocks = nil
				for _, b := range rapid.SliceOfDistinct(rapid.IntRange(1, 4), rapid.ID).Draw(t, what) {
					n.Blocks = append(n.Blocks, state.Block{Network: "pods", Prefix: block(10*b + i)})
				}
			case "address":
				n.Underlay = ip(rapid.SampledFrom([]string{"192.0.2.7", "198.51.100.7"}).Draw(t, what))
			}
			v = state.NewView(next, nil, nil)
			got, want := pl.Plan(v, l), Derive(v, l)
			if !got.equal(&want) {
				t.Fatalf("got\n%s\nwant\n%s", got, want)
			}
			if what == "state" && &got.Routes[0] != &last.Routes[0] {
				t.Fatal("the routes were derived again")
			}
			last = got
		}
	})
}
