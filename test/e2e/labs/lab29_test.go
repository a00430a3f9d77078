package labs

import (
	"fmt"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab29TwoCards(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/29-two-nics.md", "Lab 29: management and workloads on different NICs")
	s.Varies("fg", `IP 192\.168\.1\.1([12]\.\d+) > 192\.168\.1\.1([12]\.\d+: .*)`) // whichever daemon sends next
	s.Say(`
		Data centres keep the traffic of workloads off the management network. Each node has two NICs: ` + "`advertise`" + ` names the address
		for traffic between the daemons, and ` + "`underlay`" + ` the one for the traffic of workloads.`)
	s.Up(lab.Options{Name: "lab29", Nodes: 2})
	s.Say("A second NIC for each node, with a cable between them:")
	s.Run("node1", "ip link add eth1 type veth peer name eth1 netns lab29-node2")
	for i := 1; i <= 2; i++ {
		s.Run(nodeAt(i), fmt.Sprintf("ip address add 192.168.9.%d/24 dev eth1", 10+i))
		s.Run(nodeAt(i), "ip link set eth1 up")
	}
	s.Say("Each node's Nodefile gets both lines, and the daemon starts again:")
	for i := 1; i <= 2; i++ {
		s.Run(nodeAt(i), fmt.Sprintf(`sed -i '/^node /a advertise 192.168.1.%[1]d\nunderlay 192.168.9.%[1]d' %[2]s/Nodefile`, 10+i, s.Lab.Node(i).Dir))
		s.Run(scenario.Machine, "nodectl lab kill "+nodeAt(i)+" --name lab29")
		s.Run(scenario.Machine, "nodectl lab start "+nodeAt(i)+" --name lab29")
	}
	s.Until("node1", "ip -d link show nv-pods", `local 192\.168\.9\.11`)
	s.Until("node2", "ip -d link show nv-pods", `local 192\.168\.9\.12`)
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "")
	s.Eventually("a reaches b", scenarioTimeout, func() error {
		_, err := a.Exec("ping -c 1 -W 1 " + b.Addr)
		return err
	})
	s.Say("Packets of workloads take the second NIC (`udp[28:2] = 0x800` picks those with IP inside, and leaves out the daemons' probes):")
	data := s.Start("node1", "tcpdump -n -l -c 2 -i eth1 udp port 4789 and udp[28:2] = 0x800")
	s.Eventually("tcpdump listens", scenarioTimeout, func() error { return contains(data.Output(), "listening on") })
	received(s, a.Run("ping -q -c 1 -W 2 "+b.Addr), 1)
	s.Eventually("tcpdump has seen them", scenarioTimeout, func() error { return contains(data.Output(), "2 packets captured") })
	s.Want(s.Show(data), `192\.168\.9\.1[12]\.\d+ > 192\.168\.9\.1[12]\.4789: VXLAN`)
	s.Say("The daemons use the first one (ports 7946 and 7947):")
	talk := s.Start("node1", "tcpdump -n -l -c 2 -i eth0 port 7946 or port 7947")
	s.Eventually("tcpdump has seen them", 3*scenarioTimeout, func() error { return contains(talk.Output(), "2 packets captured") })
	s.Want(s.Show(talk), `192\.168\.1\.1[12]\.\d+ > 192\.168\.1\.1[12]\.\d+`)
}

func nodeAt(i int) string { return fmt.Sprintf("node%d", i) }
