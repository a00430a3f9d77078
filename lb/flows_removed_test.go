package lb

import (
	"slices"
	"testing"
)

// TestFlowsForgetRemovedTunnel: the overlay has deleted a tunnel, and the table is rebuilt before the balancer gets the
// plan without it. The tunnel that stays is lo, because Run looks for devices outside the test's namespace.
func TestFlowsForgetRemovedTunnel(t *testing.T) {
	v, l := testView(), testLocal()
	tp := newTopology(t, v)
	tp.lb.StopCache() // it would attach to that lo when it is busy
	for _, l.Links = range [][]string{{"lo", "nv-gone"}, {"lo"}} {
		next := *v
		next.Rev++
		v = &next
		tp.lb.Set(v, l)
		if err := tp.lb.Wait(t.Context(), v.Rev); err != nil {
			t.Fatal(err)
		}
	}
	tp.halt()
	if links := tp.lb.flows.links; !slices.Contains(links, "lo") || slices.Contains(links, "nv-gone") {
		t.Errorf("the table is for %v, want lo without the removed tunnel", links)
	}
}
