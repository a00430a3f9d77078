package shortcut

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

// fakeMaps has the blocks by prefix, and counts the changes.
type fakeMaps struct {
	blocks  map[netip.Prefix]blockValue
	changes int
}

func (m *fakeMaps) putBlock(p netip.Prefix, value blockValue) error {
	m.changes++
	m.blocks[p] = value
	return nil
}

func (m *fakeMaps) deleteBlock(p netip.Prefix) error {
	if _, ok := m.blocks[p]; !ok {
		return fmt.Errorf("%s is not in the map", p)
	}
	m.changes++
	delete(m.blocks, p)
	return nil
}

// node has blocks as NETWORK:PREFIX.
func node(id state.NodeID, blocks ...string) state.NodeView {
	n := state.NodeView{ID: id, Self: id == "self", WireGuard: &state.WireGuard{Shortcut: true},
		Node: state.Node{Name: string(id), Features: state.Features()}}
	for _, b := range blocks {
		network, prefix, _ := strings.Cut(b, ":")
		n.Blocks = append(n.Blocks, state.Block{Network: network, Prefix: netip.MustParsePrefix(prefix)})
	}
	return n
}

func viewOf(nodes ...state.NodeView) *state.View {
	network := func(name, prefix, overlay string, phase state.Phase) state.NetworkView {
		return state.NetworkView{Phase: phase,
			Network: spec.Network{Name: name, Prefix: netip.MustParsePrefix(prefix), Overlay: overlay}}
	}
	dual := network("dual", "10.2.0.0/16", spec.OverlayVXLAN, state.PhaseOn)
	dual.Prefix6 = netip.MustParsePrefix("fd00:2::/112")
	return state.NewView(state.View{Self: "self", Nodes: nodes, DeviceRange: netip.MustParsePrefix("10.1.250.0/24"),
		Encryption: state.Encryption{Phase: state.PhaseOn, Range: state.DefaultTunnelRange},
		Networks: []state.NetworkView{
			dual,
			network("open", "10.3.0.0/16", spec.OverlayVXLAN, state.PhaseOff),
			network("pods", "10.1.0.0/16", spec.OverlayVXLAN, state.PhaseOn),
			network("segment", "10.4.0.0/16", spec.OverlayEthernet, state.PhaseOn),
		}}, nil, nil)
}

func TestBlocksFollowTheView(t *testing.T) {
	self := node("self", "pods:10.1.0.0/24")
	a := node("a", "pods:10.1.1.0/24")
	downgraded := a
	downgraded.Features = nil
	withoutBPF := a
	withoutBPF.WireGuard = &state.WireGuard{}
	const own = "10.1.0.0/24 self 7"

	kernel := &fakeMaps{blocks: map[netip.Prefix]blockValue{}}
	bs := newBlocks()
	tunnels := map[string]int{"pods": 7, "dual": 8, "open": 9, "segment": 10}
	var last *state.View
	for _, step := range []struct {
		name    string
		peers   []state.NodeView
		want    []string
		changes int
	}{
		{"start", []state.NodeView{a}, []string{own, "10.1.1.0/24 a 7"}, 2},
		{"no change", []state.NodeView{a}, []string{own, "10.1.1.0/24 a 7"}, 0},
		{"a new node", []state.NodeView{a, node("b", "dual:10.2.1.0/24")},
			[]string{own, "10.1.1.0/24 a 7", "10.2.1.0/24 b 8", "fd00:2::100/120 b 8"}, 2},
		{"a block moves on", []state.NodeView{node("a"), node("b", "pods:10.1.1.0/24")},
			[]string{own, "10.1.1.0/24 b 7"}, 4},
		{"and back", []state.NodeView{a, node("b")}, []string{own, "10.1.1.0/24 a 7"}, 1},
		{"a downgrade", []state.NodeView{downgraded}, []string{own}, 1},
		{"a kernel without eBPF", []state.NodeView{withoutBPF}, []string{own}, 0},
		{"blocks that need VXLAN, or are not the node's to have", []state.NodeView{node("a", "open:10.3.1.0/24",
			"pods:10.1.250.0/24", "pods:192.168.1.0/24", "segment:10.4.1.0/24")}, []string{own}, 0},
		{"an upgrade", []state.NodeView{a}, []string{own, "10.1.1.0/24 a 7"}, 1},
		{"a removed node", nil, []string{own}, 1},
	} {
		v := viewOf(append(step.peers, self)...)
		before := maps.Clone(kernel.blocks)
		kernel.changes = 0
		if err := bs.update(kernel, v, bs.affected(last, v), tunnels); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		last = v

		var got []string
		for p, value := range kernel.blocks {
			got = append(got, fmt.Sprint(p, " ", bs.byID[value.ID].node, " ", value.Tunnel))
			if old := before[p]; old != value && old.ID == value.ID {
				t.Errorf("%s: %s has changed and kept its ID, so its pairs stay open", step.name, p)
			}
		}
		slices.Sort(got)
		if diff := cmp.Diff(step.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", step.name, diff)
		}
		if kernel.changes != step.changes || len(bs.byID) != len(got) {
			t.Errorf("%s: %d changes and %d IDs, want %d and %d", step.name, kernel.changes, len(bs.byID),
				step.changes, len(got))
		}
	}
}
