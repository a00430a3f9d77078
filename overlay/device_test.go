package overlay

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestRoutesToDevices: also a node without a block is the way to its devices.
func TestRoutesToDevices(t *testing.T) {
	v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
	v.Encryption = state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange}
	v.Networks[0].Phase, v.DeviceRange, v.Nodes[1].Blocks = state.PhaseOn, pfx("10.95.0.0/20"), nil
	for i := range v.Nodes {
		v.Nodes[i].WireGuard = &state.WireGuard{Addr: netip.AddrFrom4([4]byte{240, 0, 0, byte(i + 1)})}
		v.Devices = append(v.Devices, state.DeviceView{Device: &state.Device{Name: fmt.Sprint("d", i), Node: v.Nodes[i].ID,
			Addr: netip.AddrFrom4([4]byte{10, 95, 0, byte(i + 1)}), Networks: []string{"elsewhere", "pods"}}})
	}
	v.Devices[2].Problem, v.Devices[3].Networks = "cut off", []string{"elsewhere"}
	p := Derive(state.NewView(*v, nil, nil), testLocal())
	got := map[string]Route{}
	for _, r := range p.Routes {
		if v.DeviceRange.Contains(r.Prefix.Addr()) {
			got[r.Prefix.String()] = Route{Type: r.Type, Dev: r.Dev, Via: r.Via, Src: r.Src}
		}
	}
	want := map[string]Route{
		"10.95.0.0/20": {Type: Unreachable},
		"10.95.0.1/32": {Dev: "nw-cluster", Src: ip("10.244.1.1")},
		"10.95.0.2/32": {Dev: "nv-pods", Via: ip("240.0.0.2"), Src: ip("10.244.1.1")},
	}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b Route) bool { return a == b })); diff != "" {
		t.Errorf("routes (-want +got):\n%s", diff)
	}
	if !setOf(p.Neighbors)[Neighbor{Dev: "nv-pods", MAC: id2.VTEPMAC().String(), Addr: ip("240.0.0.2"), FDB: true}] {
		t.Errorf("no entry leads to node2: %v", p.Neighbors)
	}
}
