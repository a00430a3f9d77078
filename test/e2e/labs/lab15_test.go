package labs

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab15HypervisorModes(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/15-hypervisor-modes.md", "Lab 15: NAT, host-only, internal, bridged")
	s.Say(`
		VirtualBox and other hypervisors offer four kinds of network for a machine. With nodenet, each kind is a network with
		one or two settings:`)
	s.Say(`
		| kind | setting | the machine reaches |
		|---|---|---|
		| NAT | ` + "`masquerade`" + ` | everything, with the host's address |
		| host-only | ` + "`internal`" + ` | the host and its neighbours |
		| internal | ` + "`internal`, `gateway none`" + ` | its neighbours |
		| bridged | ` + "`uplink` or `bridge`" + ` | everything, with an address of the LAN |`)
	s.Up(lab.Options{Name: "lab15", Nodes: 1, Nodefile: `network nat 10.10.0.0/24 {
    overlay none
    masquerade
}
network hostonly 10.11.0.0/24 {
    overlay none
    internal
}
network closed 10.12.0.0/24 {
    overlay none
    internal
    gateway none
}
`})
	s.Say("**NAT**: outside hosts see the address of the host.")
	nat := s.Workload(1, "vm1", "--network nat")
	s.Want(nat.Run(curl+"http://203.0.113.10/"), `^outside saw 192\.168\.1\.11$`)

	s.Say("**Host-only**: the machine reaches the host, but nothing outside.")
	host := s.Workload(1, "vm2", "--network hostonly")
	received(s, host.Run("ping -q -c 1 -W 2 10.11.0.1"), 1)
	host.Fail("ping -q -c 1 -W 1 203.0.113.10")

	s.Say("**Internal**: two machines reach each other. The bridge has no address by which they could reach the host.")
	a, b := s.Workload(1, "vm3", "--network closed"), s.Workload(1, "vm4", "--network closed")
	received(s, a.Run("ping -q -c 1 -W 2 "+b.Addr), 1)
	if out := s.Run("node1", "ip -4 address show nn-closed"); strings.Contains(out, "inet ") {
		t.Errorf("the bridge has an address:\n%s", out)
	}

	s.Say("**Bridged**: the machine is on the LAN itself. The uplink is the host's only interface, so confirm that you still reach the host:")
	s.Run("node1", "nodectl network add bridged 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 --range 192.168.1.100-192.168.1.199")
	s.Until("node1", "ip -4 address show nn-bridged", `192\.168\.1\.11/24`)
	s.Want(s.Run("node1", "nodectl confirm"), "eth0 stays an uplink")
	s.Say("Outside hosts see the machine's own address, and the router reaches it there.")
	lan := s.Workload(1, "vm5", "--network bridged")
	s.Want(lan.Run(curl+"http://203.0.113.10/"), `^outside saw `+lan.Addr+`$`)
	received(s, s.Run("router", "ping -q -c 1 -W 2 "+lan.Addr), 1)
}
