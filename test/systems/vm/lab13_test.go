package vm

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestSystemLab13(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/13-vlans.md", "Lab 13: VLANs on hosts")
	s.Varies("nodectl links", `10\.244\.(\d+)\.1/`) // the block depends on which node joins first
	s.Say(`
		Two networks on one cable: the frames of green have the tag 100, those of red 200. A host is in a VLAN when it has a link for
		its tag. Here node1 is in green, node2 in red and node3 in both. One file serves all three: each node imports the
		snippet of its name.`)
	s.Up(lab.Options{Name: "lab13", Nodes: 3, Nodefile: `(green) {
    link green {
        vlan 100 eth0
        address 10.1.100.{$NODENET_INDEX}/24
    }
}
(red) {
    link red {
        vlan 200 eth0
        address 10.1.200.{$NODENET_INDEX}/24
    }
}
(node1) {
    import green
}
(node2) {
    import red
}
(node3) {
    import green
    import red
}
import {$NODENET_NODE}
`})
	s.Want(s.Run("node3", "nodectl links"), `^green +vlan id 100 +eth0 +up .* 10\.1\.100\.3/24`, `^red +vlan id 200 +eth0 +up .* 10\.1\.200\.3/24`)
	s.Say("The host that is in both reaches both:")
	s.Want(s.Run("node3", "ping -q -c 1 -W 5 10.1.100.1"), "1 received")
	s.Want(s.Run("node3", "ping -q -c 1 -W 5 10.1.200.2"), "1 received")
	s.Say("The others do not reach each other, not even with a route to the other's network: the tag differs.")
	s.Run("node1", "ip route add 10.1.200.0/24 dev green")
	s.Want(s.Fail("node1", "ping -q -c 1 -W 2 10.1.200.2"), "0 received")
	s.Run("node1", "ip route delete 10.1.200.0/24 dev green")
	s.Say("On the cable the frames have their tag:")
	dump := s.Start("node1", "tcpdump -n -e -l -c 1 -i eth0 vlan 100 and icmp")
	s.Eventually("tcpdump listens", soon, func() error { return contains(dump.Output(), "listening on") })
	s.Run("node3", "ping -q -c 1 -W 5 10.1.100.1")
	s.Eventually("tcpdump has seen a packet", soon, func() error { return contains(dump.Output(), "1 packet captured") })
	s.Want(s.Show(dump), `vlan 100, .*10\.1\.100\.3 > 10\.1\.100\.1: ICMP echo request`)
}
