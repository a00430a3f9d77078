package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab09VXLANPointToPoint(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/09-vxlan-point-to-point.md", "Lab 9: VXLAN to a machine without nodenet")
	s.Say(`
		The first VXLAN that most people build: two machines, one tunnel, VNI 100 on port 4789. Here one end is a node, and the other
		a machine on which you type ` + "`ip link add`" + `. The node's end is a line, ` + "`remote`" + `, with that machine's address.`)
	s.Up(lab.Options{Name: "lab9", Nodes: 1, Nodefile: `network segment 10.50.0.0/16 {
    overlay ethernet
    vni 100
    port 4789
    remote 192.168.1.3
    exclude 10.50.255.0/24
}
`})
	web := s.Workload(1, "web", "--network segment")
	s.Say("The other machine. Its address is from the part of the range that nodenet never allocates:")
	other := s.Host("other", "192.168.1.3")
	s.Shell(scenario.Machine, `
ip -n other link add vxlan100 type vxlan id 100 local 192.168.1.3 remote 192.168.1.11 dstport 4789
ip -n other address add 10.50.255.3/16 dev vxlan100
ip -n other link set vxlan100 mtu 1450 up`)

	s.Say("On the LAN there are UDP packets to port 4789, and in them the frames of the segment (the filter picks ICMP, and ARP unless it is gratuitous):")
	dump := s.Start("node1", "tcpdump -n -l -c 4 -i eth0 'udp port 4789 and "+
		"((udp[28:2] = 0x800 and udp[39] = 1) or (udp[28:2] = 0x806 and udp[44:4] != udp[54:4]))'")
	s.Eventually("tcpdump listens", scenarioTimeout, func() error { return contains(dump.Output(), "listening on") })
	s.Want(other.Run("ping -c 1 -W 5 "+web.Addr), "ttl=64")
	s.Eventually("tcpdump has seen the packets", scenarioTimeout, func() error { return contains(dump.Output(), "4 packets captured") })
	s.Want(s.Show(dump), `192\.168\.1\.3\.\d+ > 192\.168\.1\.11\.4789: VXLAN.* vni 100`, `^ARP, Request who-has `+web.Addr,
		`^IP 10\.50\.255\.3 > `+web.Addr+`: ICMP echo request`)
	s.Say("The workload sees plain Ethernet. Its MTU is what VXLAN leaves of the LAN's 1500 bytes:")
	s.Want(web.Run("ip link show dev eth0"), "mtu 1450")
	s.Want(web.Run("ping -c 1 -W 5 -M do -s 1422 10.50.255.3"), "1430 bytes from .* ttl=64")
	s.Want(web.Run("ip neigh show 10.50.255.3"), "lladdr")
}
