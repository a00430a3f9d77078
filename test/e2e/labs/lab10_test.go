package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab10MulticastGroup(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/10-multicast-group.md", "Lab 10: VXLAN with a multicast group")
	s.Say(`
		A tunnel endpoint must find the host of each MAC. Classic VXLAN floods frames to a multicast group, and learns from the
		replies. nodenet has its own workloads in the cluster state and needs no flooding. For other machines, such as a virtual machine with an address of
		its own, it can use a group too. Without ` + "`group`" + `, each node gets a copy of such frames.`)
	s.Up(lab.Options{Name: "lab10", Nodes: 3, Nodefile: `network segment 10.50.0.0/16 {
    overlay ethernet
    group 239.255.0.1
    ttl 5
    exclude 10.50.255.0/24
    trusted
}
`})
	web := s.Workload(1, "web", "--network segment")
	s.Say("Plug a machine into the bridge of node3 by hand, as a hypervisor does:")
	s.Netns("vm")
	s.Shell(scenario.Machine, `ip link add vm-tap type veth peer name eth0 netns vm
ip link set vm-tap netns lab10-node3
ip -n lab10-node3 link set vm-tap master nn-segment up
ip -n vm address add 10.50.255.3/16 dev eth0
ip -n vm link set eth0 up`)
	s.Say("The ARP request of web goes to the group, with a TTL of 5, and node2 gets it too (`udp[28:2]` is the type of the frame in the packet, 0x806 that of ARP, and `udp[54:4]` the requested address):")
	dump := s.Start("node2", "tcpdump -n -v -l -c 1 -i eth0 dst host 239.255.0.1 and udp[28:2] = 0x806 and udp[54:4] = 0x0a32ff03")
	s.Eventually("tcpdump listens", scenarioTimeout, func() error { return contains(dump.Output(), "listening on") })
	s.Want(web.Run("ping -c 2 -W 5 10.50.255.3"), "ttl=64")
	s.Eventually("tcpdump has seen the question", scenarioTimeout, func() error { return contains(dump.Output(), "1 packet captured") })
	s.Want(s.Show(dump), `ttl 5,`, `192\.168\.1\.11\.\d+ > 239\.255\.0\.1\.4789: VXLAN`, `who-has 10\.50\.255\.3`)
	s.Say("The reply went to node1 alone, and so do all later frames. node1 has learned that the MAC is behind node3, 192.168.1.13:")
	mac := s.Match(s.Run(scenario.Machine, "ip -n vm -br link show eth0"), `(([0-9a-f]{2}:){5}[0-9a-f]{2})`)
	s.Want(s.Run("node1", "bridge fdb show dev nv-segment"), `^`+mac+` dst 192\.168\.1\.13 self`, `^00:00:00:00:00:00 dst 239\.255\.0\.1`)
}
