package lb

import (
	"strings"
	"testing"
)

// TestFlowsForgetRemovedTunnel: the overlay has deleted a tunnel, and the table is rebuilt before the balancer gets the
// plan without it. The tunnel that stays is lo, because Run looks for devices outside the test's namespace.
func TestFlowsForgetRemovedTunnel(t *testing.T) {
	v, l := testView(), testLocal()
	tp := newTopology(t, v)
	tp.lb.StopCache() // it would attach to that lo when it is busy
	listed := func() bool {
		return strings.Contains(tp.node.nft("", "list", "set", "inet", FlowsName, "tunnels"), "nv-gone")
	}
	l.Links = []string{"lo", "nv-gone"}
	tp.lb.Set(v, l)
	eventually(t, "the tunnel is listed", func() bool { return strings.Contains(tables(tp.node), FlowsName) && listed() })
	l.Links = []string{"lo"}
	tp.lb.Set(v, l)
	eventually(t, "the removed tunnel is not listed", func() bool { return !listed() })
}
