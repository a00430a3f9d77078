package rules

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

func TestEncryptedStandIns(t *testing.T) {
	network := func(name, prefix string, p state.Phase) state.NetworkView {
		return state.NetworkView{Network: spec.Network{Name: name, Prefix: netip.MustParsePrefix(prefix)}, Phase: p}
	}
	open := state.Block{Network: "open", Prefix: netip.MustParsePrefix("10.243.5.0/24")}
	node := func(name string, blocks ...state.Block) state.NodeView {
		return state.NodeView{ID: state.NodeID(name), Self: name == "a", State: state.Alive, Blocks: blocks,
			Node: state.Node{Name: name, Advertise: netip.MustParseAddr("192.168.1.10")}}
	}
	got := standIns(state.NewView(state.View{Encryption: state.Encryption{Phase: state.PhaseOn},
		Networks: []state.NetworkView{network("open", "10.243.0.0/16", state.PhaseOff), network("pods", "10.244.0.0/16", state.PhaseOn)},
		Nodes: []state.NodeView{node("a"), node("b"), node("c"), node("d", open),
			node("e", open, state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.5.0/24")})},
	}, nil, nil))
	if want := []netip.Addr{netip.MustParseAddr("10.244.5.1")}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestRemoteNodes(t *testing.T) {
	lan := netip.MustParseAddr("192.168.1.20")
	near, far := netip.AddrPortFrom(lan, 7947), netip.MustParseAddrPort("203.0.113.5:7947")
	for name, tt := range map[string]struct {
		nat, remote bool
		way         *api.EncryptedWay
	}{
		"by its own address":   {nat: true, way: &api.EncryptedWay{Kind: api.WayDirect, Endpoint: near}},
		"by a router":          {nat: true, way: &api.EncryptedWay{Kind: api.WayDirect, Endpoint: far}, remote: true},
		"by a relay":           {nat: true, way: &api.EncryptedWay{Kind: api.WayRelayed}, remote: true},
		"by a relay, in a LAN": {way: &api.EncryptedWay{Kind: api.WayRelayed}},
		"not tried":            {nat: true, way: &api.EncryptedWay{Kind: api.WayIdle}},
		"no peer yet":          {nat: true},
	} {
		v := state.NewView(state.View{Self: "a", Nodes: []state.NodeView{{ID: "a", WireGuard: &state.WireGuard{}},
			{ID: "b", Node: state.Node{Advertise: lan}, WireGuard: &state.WireGuard{NAT: tt.nat, Local: []netip.Addr{lan}}}}}, nil, nil)
		if got := remoteNodes(v, func(state.NodeID) *api.EncryptedWay { return tt.way })["b"]; got != tt.remote {
			t.Errorf("%s: remote is %t", name, got)
		}
	}
}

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
			State: state.Alive}
		for _, b := range blocks {
			n.Blocks = append(n.Blocks, state.Block{Network: b[:4], Prefix: netip.MustParsePrefix(b[5:])})
		}
		return n
	}
	self, dead := node("c", 3, "pods/10.244.3.0/24"), node("d", 4, "pods/10.244.4.0/24")
	self.Self, dead.State = true, state.Dead
	drained := node("d", 4)
	drained.Drain = &state.Drain{}
	for name, tt := range map[string]struct {
		nodes []state.NodeView
		want  []string
	}{
		"alone":               {[]state.NodeView{self}, nil},
		"on the bridge":       {[]state.NodeView{self, node("e", 5, "pods/10.244.5.0/24", "pods/10.244.6.0/24")}, []string{"10.244.5.1"}},
		"both versions":       {[]state.NodeView{self, node("e", 5, "dual/10.245.5.0/24")}, []string{"10.245.5.1", "fd00:245::501"}},
		"no block":            {[]state.NodeView{self, node("e", 5)}, []string{"192.0.2.5"}},
		"drained":             {[]state.NodeView{self, drained, node("e", 5)}, []string{"192.0.2.5"}},
		"only a drained one":  {[]state.NodeView{self, drained}, []string{"192.0.2.4"}},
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
