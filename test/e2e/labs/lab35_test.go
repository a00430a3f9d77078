package labs

import (
	"net/netip"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestOpenVSwitchLinks(t *testing.T) { scenario.New(t).NameOpenVSwitch(scenario.UserspaceDatapath) }

func TestLab35OpenVSwitch(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/35-open-vswitch.md", "Lab 35: DHCP, DNS and services for VLANs of Open vSwitch")
	s.Varies("", `10\.35\.[12]0\.(1\d\d)\b`)
	s.Say(`
		A host has an Open vSwitch (OVS) bridge with machines in VLANs 10 and 20. nodenet gives them leases, names and services
		through one internal port for each VLAN. It uses neither OVSDB nor OpenFlow.`)
	s.Up(lab.Options{Name: "lab35", Nodes: 1})

	s.Say(`
		## The existing bridge

		This OVS keeps its files in the current directory, and uses the userspace datapath, which needs no kernel module.
		Type the commands of node1 in one shell.`)
	s.StartOpenVSwitch("node1", scenario.UserspaceDatapath)
	s.Say(`
		Three machines get access ports. The userspace datapath needs two settings on a veth: the host must not answer ARP
		there, and the machine must compute its own checksums.`)
	laptop := s.PlugIntoOpenVSwitch("node1", "laptop", "10")
	printer := s.PlugIntoOpenVSwitch("node1", "printer", "10")
	camera := s.PlugIntoOpenVSwitch("node1", "camera", "20")

	s.Say("## An internal port as the uplink\n\n`--bridge` needs a Linux bridge. For an OVS bridge, nodenet prints the commands to use:")
	addPort := s.Match(s.Run("node1", "nodectl network add office 10.35.10.0/24 --bridge br0 --vlan 10"), "`(ovs-vsctl [^`]+)`")
	s.Run("node1", "nodectl network rm office")
	s.Run("node1", addPort)
	s.Run("node1", "ovs-vsctl add-port br0 ovs-video tag=20 -- set interface ovs-video type=internal")
	s.Say(`
		The node is the machines' gateway, so that they reach the addresses of services. It needs an address in each VLAN,
		which moves from the port to the network's bridge:`)
	for _, n := range []struct{ name, subnet string }{{"office", "10.35.10"}, {"video", "10.35.20"}} {
		s.Run("node1", "ip address add "+n.subnet+".1/24 dev ovs-"+n.name)
		s.Run("node1", "nodectl network add "+n.name+" "+n.subnet+".0/24 --uplink ovs-"+n.name+" --gateway "+n.subnet+".1 "+
			"--range "+n.subnet+".100-"+n.subnet+".199 --dhcp --dhcp-domain "+n.name+".home.arpa")
		s.Until("node1", "ip -4 address show nn-"+n.name, n.subnet+`\.1/24`)
	}
	s.Want(s.Run("node1", "nodectl confirm"), "ovs-office stays an uplink", "ovs-video stays an uplink")

	s.Say("## Leases and names\n\nThe machines run udhcpc with this script:")
	s.File("bound.sh", `#!/bin/sh
[ "$1" = bound ] || exit 0
ip address add $ip/$mask dev $interface
ip route add default via $router
echo "$ip, router $router, DNS $dns, domain $domain"
`)
	s.Run(scenario.Machine, "chmod +x bound.sh")
	boot := func(w *scenario.Workload, subnet string) (dig string) {
		t.Helper()
		out := s.Shell(scenario.Machine, "ip netns exec "+w.Name+" udhcpc -nq -t 60 -T 1 -s ./bound.sh -x hostname:"+w.Name+" 2>/dev/null")
		w.Addr = s.Match(out, `^(`+subnet+`\.\d+), router `+subnet+`\.1,`)
		return "dig +short @" + s.Match(out, `DNS (\S+),`) + " "
	}
	digOffice := boot(laptop, `10\.35\.10`)
	boot(printer, `10\.35\.10`)
	digVideo := boot(camera, `10\.35\.20`)
	resolves := func(w *scenario.Workload, query, addr string) {
		t.Helper()
		s.Until(scenario.Machine, "ip netns exec "+w.Name+" "+query, "^"+addr+"$")
		s.Want(w.Run(query), "^"+addr+"$")
	}
	s.Say("Their names resolve in both VLANs:")
	resolves(laptop, digOffice+"printer.office.home.arpa", printer.Addr)
	resolves(laptop, digOffice+"camera.video.home.arpa", camera.Addr)
	resolves(camera, digVideo+"laptop.office.home.arpa", laptop.Addr)

	s.Say("## A service\n\nIts backend is a workload of the node. Both VLANs resolve its name, and reach it once they are trusted:")
	s.Workload(1, "web", "--label app=web").Serve(80)
	s.Run("node1", "nodectl service add wiki --vip 10.96.0.80 --port 80 --select app=web")
	s.Until("node1", "nodectl service show wiki", "web")
	resolves(laptop, digOffice+"wiki.default.svc.cluster.local", `10\.96\.0\.80`)
	resolves(camera, digVideo+"wiki.default.svc.cluster.local", `10\.96\.0\.80`)
	for _, w := range []*scenario.Workload{laptop, camera} {
		s.Run("node1", "nodectl trust add "+netip.PrefixFrom(netip.MustParseAddr(w.Addr), 24).Masked().String())
		s.Want(w.Run(curl+"http://10.96.0.80/"), "^web saw "+w.Addr+"$")
	}

	s.Say("## The VLANs stay apart\n\nThe laptop reaches the printer. The node does not route it to the camera:")
	received(s, laptop.Run("ping -q -c 1 -W 5 "+printer.Addr), 1)
	s.Want(laptop.Fail("ping -q -c 1 -W 1 "+camera.Addr), " 0 received")
	s.Say("An address in the other subnet does not help, because OVS keeps the frames in their VLAN:")
	laptop.Run("ip address add 10.35.20.5/24 dev eth0")
	s.Want(laptop.Fail("ping -q -c 1 -W 1 "+camera.Addr), " 0 received")
	s.Until("node1", "nodectl status")
	s.Say("[The guide](../guides/lan.md#open-vswitch) covers a host whose own address is on the OVS bridge.")
}
