package device

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/test/harness/report"
)

// TestStatus: devices that are cut off make the status red, unless encryption was turned off.
func TestStatus(t *testing.T) {
	const problem = "the range of the devices, 10.95.0.0/20, overlaps an address of vps: remove all devices"
	v := &state.View{DeviceRange: netip.MustParsePrefix("10.95.0.0/20"), Devices: []state.DeviceView{{Device: &state.Device{Name: "phone"}}},
		Nodes: []state.NodeView{{Node: state.Node{Name: "vps", Addrs: []netip.Addr{netip.MustParseAddr("10.95.0.7")}}}}}
	v.Encryption.Phase = state.PhaseOn
	if s, shown := report.Shown(Status(v)); shown {
		t.Errorf("a working device: %+v", s)
	}
	v.Devices[0].Problem = problem
	s, shown := report.Shown(Status(v))
	if !shown || s.OK || s.Fix != "remove the address 10.95.0.7 from vps; or remove all devices" ||
		s.Error != "device phone is cut off: the range of the devices, 10.95.0.0/20, overlaps an address of vps" {
		t.Errorf("an address of a host in the range: %+v", s)
	}
	v.Encryption.Phase = state.PhaseOff
	if s, shown := report.Shown(Status(v)); shown {
		t.Errorf("without encryption: %+v", s)
	}
}
