package overlay

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// nodenet joins an Open vSwitch bridge only by an internal port as the uplink. For any other link of Open vSwitch, it
// reports the commands that lead there.

var openVSwitchPort = health.Failure("openvswitch-port")

// refuseOVSBridge reports a network whose `bridge` is a link of Open vSwitch, and returns whether it is one.
func (d *deriver) refuseOVSBridge(n *state.NetworkView) bool {
	dev := n.BridgeName()
	if d.l.Devices[dev].OVS == 0 {
		return false
	}
	d.ovsProblem(n, dev, fmt.Sprintf("network %s is not on this node: %s belongs to Open vSwitch, and `bridge` needs a "+
		"Linux bridge", n.Name, dev))
	return true
}

// refuseOVSUplink reports an uplink on which Open vSwitch receives, and returns whether it is one. A bridge, VLAN link
// or macvlan there would fail, or take frames from Open vSwitch.
func (d *deriver) refuseOVSUplink(n *state.NetworkView, dev string) bool {
	var what string
	switch d.l.Devices[dev].OVS {
	case host.OVSMember:
		what = "a port of an Open vSwitch bridge"
	case host.OVSDatapath:
		what = "the datapath of Open vSwitch"
	default:
		return false
	}
	d.ovsProblem(n, dev, fmt.Sprintf("network %s: %s is %s, and cannot be an uplink", n.Name, dev, what))
	return true
}

// ovsError returns why a network has no bridge for workloads, if Open vSwitch is the cause.
func (p *Plan) ovsError(network string) error {
	n := p.network(network)
	if _, planned := p.link(n.Bridge); planned {
		return nil
	}
	for _, x := range p.Problems {
		if x.Network == network && x.Code == openVSwitchPort {
			return fmt.Errorf("%s: %s", x.Text, x.Fix)
		}
	}
	return nil
}

func (d *deriver) ovsProblem(n *state.NetworkView, dev, text string) {
	port, command := d.ovsUplink(n, dev)
	without := "`bridge`, `vlan` or `trunk`"
	fix := fmt.Sprintf("write `uplink %s` in the network's block, without %s", port, without)
	if n.OfCluster() {
		without = "--bridge, --vlan or --trunk"
		fix = fmt.Sprintf("run `nodectl network rm %s`, and add the network again with `--uplink %s`, without %s",
			n.Name, port, without)
	}
	if command != "" {
		fix = fmt.Sprintf("run `%s`; then %s", command, fix)
	}
	d.p.Problems = append(d.p.Problems, Problem{Network: n.Name, Code: openVSwitchPort, Text: text, Fix: fix})
}

// ovsUplink returns the internal port that a network should use in place of dev, and the command that creates it, if any.
func (d *deriver) ovsUplink(n *state.NetworkView, dev string) (port, command string) {
	// With a second port in its subnet, the host would answer ARP for its address on both.
	inSubnet := func(a netip.Prefix) bool { return n.Prefix.Contains(a.Addr()) }
	for _, name := range slices.Sorted(maps.Keys(d.l.Devices)) {
		if other := d.l.Devices[name]; other.OVS == host.OVSInternal && slices.ContainsFunc(other.Addrs, inSubnet) {
			return name, ""
		}
	}
	bridge := dev
	switch d.l.Devices[dev].OVS {
	case host.OVSInternal:
		if n.VLAN == 0 {
			return dev, ""
		}
	case host.OVSMember:
		bridge = "$(ovs-vsctl iface-to-br " + dev + ")"
	case host.OVSDatapath:
		bridge = "BRIDGE"
	}
	port = spec.DeviceName("ovs-", n.Name)
	tag := ""
	if n.VLAN != 0 {
		tag = fmt.Sprintf(" tag=%d", n.VLAN)
	}
	return port, fmt.Sprintf("ovs-vsctl add-port %s %s%s -- set interface %[2]s type=internal", bridge, port, tag)
}
