package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab14JoinedNetworks(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/14-joined-networks.md", "Lab 14: two Ethernet networks joined by a bridge")
	s.Say(`
		A machine with an interface in each of two networks can bridge them, as a switch does. It stays a machine, though:
		the bridge has its address, and both networks reach it there. Here eth0 is on the LAN, and eth1 connects to a second
		network with the machine ` + "`far`" + `.`)
	s.Up(lab.Options{Name: "lab14", Nodes: 1})
	s.Netns("far")
	s.Run("node1", "ip link add eth1 type veth peer name eth0 netns far")
	s.Run(scenario.Machine, "ip -n far address add 192.168.1.50/24 dev eth0")
	s.Run(scenario.Machine, "ip -n far link set eth0 up")
	s.Say("A network with both interfaces as uplinks joins them:")
	s.Run("node1", "nodectl network add lan 192.168.1.0/24 --uplink eth0,eth1 --gateway 192.168.1.1 --range 192.168.1.100-192.168.1.199")
	s.Say(`
		The address of node1 was on eth0, and has moved to the bridge. Confirm that you still reach the node, or nodenet
		reverts the change after a minute:`)
	s.Until("node1", "ip -4 address show nn-lan", `192\.168\.1\.11/24`)
	s.Want(s.Run("node1", "nodectl confirm"), "eth0 stays an uplink")
	s.Until("node1", "ip -br link show master nn-lan", `^eth0`, `^eth1`)
	s.Run("node1", "ip -br link show master nn-lan")
	s.Say("Both sides reach the address of the bridge:")
	s.Until(scenario.Machine, "ip netns exec far ping -c 1 -W 1 192.168.1.1")
	received(s, s.Run(scenario.Machine, "ip netns exec far ping -q -c 1 -W 2 192.168.1.11"), 1)
	received(s, s.Run("router", "ping -q -c 1 -W 2 192.168.1.11"), 1)
	s.Say("And each other, with no hop between them: a router would drop a packet that may take only one (`-t 1`).")
	received(s, s.Run(scenario.Machine, "ip netns exec far ping -q -c 1 -W 2 -t 1 192.168.1.1"), 1)
	s.Say("The router has the MAC of `far` itself, not that of a machine between them:")
	mac := s.Match(s.Run(scenario.Machine, "ip -n far -br link show eth0"), `(([0-9a-f]{2}:){5}[0-9a-f]{2})`)
	s.Want(s.Run("router", "ip neigh show 192.168.1.50"), mac)
}
