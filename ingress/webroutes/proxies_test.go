package webroutes

import (
	"fmt"
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestSources: two nodes at home, one of them without a block, and a VPS.
func TestSources(t *testing.T) {
	addr, prefix := netip.MustParseAddr, netip.MustParsePrefix
	node := func(name, lan string, blocks ...string) state.NodeView {
		n := state.NodeView{ID: state.NodeID(name), Node: state.Node{Name: name, Advertise: prefix(lan).Addr(),
			LANs: []state.LAN{{Addr: prefix(lan)}}}}
		for _, b := range blocks {
			n.Blocks = append(n.Blocks, state.Block{Network: "pods", Prefix: prefix(b)})
		}
		return n
	}
	v := state.NewView(state.View{
		Nodes: []state.NodeView{node("a", "192.168.1.11/24", "10.244.0.0/24", "10.244.3.0/24"), node("b", "192.168.1.12/24"),
			node("vps", "203.0.113.7/24", "10.244.2.0/24")},
		Networks: []state.NetworkView{{Phase: state.PhaseOn,
			Network: spec.Network{Name: "pods", Prefix: prefix("10.244.0.0/16"), Prefix6: prefix("fd00::/64")}}},
	}, nil, nil)
	home := &state.BackendSite{Gateways: []state.NodeID{"a"}}
	for _, tc := range []struct {
		what    string
		backend state.BackendOf
		want    string
	}{
		{"a workload", state.BackendOf{Addr: addr("10.244.0.9")}, "[10.244.0.1 10.244.2.1 10.244.3.1 192.168.1.12]"},
		{"by IPv6", state.BackendOf{Addr: addr("fd00::9")}, "[fd00::1 fd00::201 fd00::301]"},
		{"a machine at home", state.BackendOf{Addr: addr("192.168.1.50"), Site: home}, "[192.168.1.11 192.168.1.12]"},
		{"a host at home", state.BackendOf{Addr: addr("192.168.1.11"), Site: home}, "[10.244.2.1 192.168.1.11 192.168.1.12]"},
		{"the internet", state.BackendOf{Addr: addr("198.51.100.1")}, "[192.168.1.11 192.168.1.12 203.0.113.7]"},
	} {
		if got := fmt.Sprint(sourcesOf(v, []*state.ServiceView{{Backends: []state.BackendOf{tc.backend}}})); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.what, got, tc.want)
		}
	}
}
