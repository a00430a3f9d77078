package vm

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestSystemLab12(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/12-vlan-separation.md", "Lab 12: VLANs for workloads")
	// Learned MACs vary, because links send packets of their own at random times.
	s.Varies("nodectl links", ` (?:green|red|blue|firewalls)\b.*$`)
	s.Varies("nodectl fdb", `(?s).+`)
	s.Say(`
		Two networks share one cable between two machines: the frames of green have the tag 100 there, those of red 200. The workloads
		receive and send frames without a tag, and reach those of their own VLAN alone.`)
	s.Up(lab.Options{Name: "lab12", Nodes: 2})
	s.Say("The cable connects the second interfaces of both machines. Switches between them would need both VLANs on these ports.")
	s.Run(scenario.Machine, "ip link add eth1 netns lab12-node1 type veth peer name eth1 netns lab12-node2")
	s.Say("A network is one VLAN of the interface. In a Nodefile this is the line `uplink eth1 vlan 100` of its block.")
	s.Run("node1", "nodectl network add green 10.12.100.0/24 --uplink eth1 --vlan 100")
	s.Run("node1", "nodectl network add red 10.12.200.0/24 --uplink eth1 --vlan 200")
	for _, node := range []string{"node1", "node2"} {
		s.Until(node, "nodectl links", `^  eth1\.100 +vlan id 100 +nn-green +up`, `^  eth1\.200 +vlan id 200 +nn-red +up`)
	}
	web1, web2 := s.Workload(1, "web1", "--network green"), s.Workload(1, "web2", "--network red")
	web3, web4 := s.Workload(2, "web3", "--network green"), s.Workload(2, "web4", "--network red")
	s.Run("node1", "nodectl links")
	s.Want(s.Run("node1", "nodectl network ls"), `^green .* vlan 100 `, `^red .* vlan 200 `)
	s.Say("web1 reaches web3 on the other machine, and web2 reaches web4:")
	s.Want(web1.Run("ping -q -c 1 -W 5 "+web3.Addr), "1 received")
	s.Want(web2.Run("ping -q -c 1 -W 5 "+web4.Addr), "1 received")
	s.Say("web1 reaches neither web4 nor web2 on its own machine, not even with a route to them:")
	web1.Run("ip route add 10.12.200.0/24 dev eth0")
	s.Want(web1.Fail("ping -q -c 1 -W 2 "+web4.Addr), "0 received")
	s.Want(web1.Fail("ping -q -c 1 -W 2 "+web2.Addr), "0 received")

	s.Say("On the cable the frames have their tag, and at the workload they have none:")
	cable := s.Start("node1", "tcpdump -n -e -l -c 1 -i eth1 icmp or vlan and icmp")
	inside := web3.Start("tcpdump -n -e -l -c 1 -i eth0 icmp or vlan and icmp")
	for _, p := range []*scenario.Process{cable, inside} {
		s.Eventually("tcpdump listens", soon, func() error { return contains(p.Output(), "listening on") })
	}
	web1.Run("ping -q -c 1 -W 5 " + web3.Addr)
	for _, p := range []*scenario.Process{cable, inside} {
		s.Eventually("tcpdump has seen a packet", soon, func() error { return contains(p.Output(), "1 packet captured") })
	}
	s.Want(s.Show(cable), `ethertype 802\.1Q .*vlan 100, .*`+web1.Addr+` > `+web3.Addr+`: ICMP echo request`)
	s.Want(s.Show(inside), `ethertype IPv4 .*`+web1.Addr+` > `+web3.Addr+`: ICMP echo request`)

	s.Say("Which MAC is behind which link:")
	s.Want(s.Run("node1", "nodectl fdb"), `eth1\.100 +nn-green .*learned`, `eth1\.200 +nn-red .*learned`)
	s.Say("The host keeps the interface itself: it may have an address, or be the `uplink` of another network for frames without a tag.")

	s.Say(`
		## A bridge of the host that separates VLANs

		VM hosts often have one bridge with all VLANs. With the ` + "`vlan`" + ` of a network, its workloads get an access port there:`)
	s.Run("node1", "ip link add br0 up type bridge vlan_filtering 1")
	s.Run("node1", "nodectl network add blue 10.12.30.0/24 --bridge br0 --vlan 300")
	s.Run("node1", "nodectl network add firewalls 10.12.40.0/24 --bridge br0 --trunk 300,400-410")
	for _, network := range []string{"blue", "firewalls"} {
		s.Until("node1", "nodectl network ls", `^`+network+` `)
	}
	vm, firewall := s.Workload(1, "vm", "--network blue"), s.Workload(1, "firewall", "--network firewalls")
	s.Want(s.Run("node1", "nodectl links"), `^  ve\w+ +veth vlan 300 +br0 .* vm`, `^  ve\w+ +veth vlan 1 trunk 300 400-410 +br0 .* firewall`)
	s.Say("The firewall has a trunk port. It gets the frames of its VLANs with their tags, and has a link for each:")
	firewall.Run("ip link add link eth0 name vlan300 type vlan id 300")
	firewall.Run("ip addr add 10.12.30.250/24 dev vlan300")
	firewall.Run("ip link set vlan300 up")
	s.Want(firewall.Run("ping -q -c 1 -W 5 "+vm.Addr), "1 received")
	s.Say("Without a tag it is in another VLAN, and does not reach the VM:")
	firewall.Run("ip addr del 10.12.30.250/24 dev vlan300")
	firewall.Run("ip addr add 10.12.30.250/24 dev eth0")
	s.Want(firewall.Fail("ping -q -c 1 -W 2 "+vm.Addr), "0 received")
}
