package rules

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestStandIns(t *testing.T) {
	network := func(n spec.Network) state.NetworkView { return state.NetworkView{Network: n} }
	networks := []state.NetworkView{
		network(spec.Network{Name: "bare", Prefix: netip.MustParsePrefix("10.243.0.0/16"), NoGateway: true}),
		network(spec.Network{Name: "dual", Prefix: netip.MustParsePrefix("10.245.0.0/16"), Prefix6: netip.MustParsePrefix("fd00:245::/112")}),
		network(spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16")}),
	}
	// A node has the address 192.0.2.N and blocks NETWORK/PREFIX.
	node := func(name string, last byte, blocks ...string) state.NodeView {
		n := state.NodeView{ID: state.NodeID(name), Node: state.Node{Name: name, Advertise: netip.AddrFrom4([4]byte{192, 0, 2, last})},
			State: state.Alive, Serving: true}
		for _, b := range blocks {
			n.Blocks = append(n.Blocks, state.Block{Network: b[:4], Prefix: netip.MustParsePrefix(b[5:])})
		}
		return n
	}
	self, dead := node("c", 3, "pods/10.244.3.0/24"), node("d", 4, "pods/10.244.4.0/24")
	self.Self, dead.State = true, state.Dead
	for name, tt := range map[string]struct {
		nodes []state.NodeView
		want  []string
	}{
		"alone":               {[]state.NodeView{self}, nil},
		"on the bridge":       {[]state.NodeView{self, node("e", 5, "pods/10.244.5.0/24", "pods/10.244.6.0/24")}, []string{"10.244.5.1"}},
		"both versions":       {[]state.NodeView{self, node("e", 5, "dual/10.245.5.0/24")}, []string{"10.245.5.1", "fd00:245::501"}},
		"no block":            {[]state.NodeView{self, node("e", 5)}, []string{"192.0.2.5"}},
		"no gateway":          {[]state.NodeView{self, node("e", 5, "bare/10.243.5.0/24")}, []string{"192.0.2.5"}},
		"network unknown":     {[]state.NodeView{self, node("e", 5, "else/10.9.5.0/24")}, []string{"192.0.2.5"}},
		"dead":                {[]state.NodeView{self, dead}, nil},
		"the next three of 5": {[]state.NodeView{node("a", 1), node("b", 2), self, dead, node("e", 5), node("f", 6)}, []string{"192.0.2.5", "192.0.2.6", "192.0.2.1"}},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, a := range standIns(state.NewView(state.View{Nodes: slices.Clone(tt.nodes), Networks: networks}, nil, nil)) {
				got = append(got, a.String())
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
