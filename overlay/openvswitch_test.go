package overlay

import (
	"strings"
	"testing"

	"nodenet/overlay/host"
)

// A Nodefile has `uplink eth1 vlan 10`, and eth1 is a port of Open vSwitch.
func TestVLANOnOVSMember(t *testing.T) {
	for name, c := range map[string]struct{ exists bool }{
		"a new link is refused":  {},
		"an existing link stays": {exists: true},
	} {
		t.Run(name, func(t *testing.T) {
			v, l := office(), testLocal()
			n := &v.Networks[0]
			n.Bridge = ""
			n.Uplinks = []string{"eth1"}
			n.VLAN = 10
			l.Devices = map[string]host.Device{"eth1": {OVS: host.OVSMember}}
			if c.exists {
				l.Devices["eth1.10"] = host.Device{}
			}

			p := Derive(v, l)
			if _, planned := p.link("eth1.10"); planned != c.exists {
				t.Errorf("eth1.10 is planned: %t, want %t", planned, c.exists)
			}
			const fix = "run `ovs-vsctl add-port $(ovs-vsctl iface-to-br eth1) ovs-pods tag=10 -- set interface ovs-pods " +
				"type=internal`; then write `uplink ovs-pods` in the network's block"
			if len(p.Problems) != 1 || !strings.HasPrefix(p.Problems[0].Fix, fix) {
				t.Errorf("problems %+v, want one with the fix %q", p.Problems, fix)
			}
		})
	}
}
