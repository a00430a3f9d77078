package scenario

import (
	"strings"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
)

// Datapath is a datapath_type of Open vSwitch.
type Datapath string

// The datapaths of Open vSwitch.
const (
	KernelDatapath    Datapath = "system"
	UserspaceDatapath Datapath = "netdev"
)

// StartOpenVSwitch runs Open vSwitch on a node, with its files in the scenario's directory, and creates the bridge br0.
func (s *Scenario) StartOpenVSwitch(node string, datapath Datapath) {
	s.t.Helper()
	needs.Program(s.t, "ovs-vswitchd")
	needs.Program(s.t, "ethtool")
	s.env = append(s.env, "OVS_RUNDIR="+s.dir, "OVS_DBDIR="+s.dir)
	s.page.command(node, "export OVS_RUNDIR=$PWD OVS_DBDIR=$PWD", "")
	s.Run(node, "ovsdb-tool create")
	s.Start(node, "ovsdb-server -vsyslog:off --remote=punix:db.sock")
	s.Until(node, "ovs-vsctl --no-wait init")
	vswitchd := "ovs-vswitchd -vsyslog:off"
	if datapath == UserspaceDatapath {
		vswitchd += " --disable-system" // or it would load the kernel module
	}
	s.Start(node, vswitchd)
	s.Run(node, "ovs-vsctl add-br br0 -- set bridge br0 datapath_type="+string(datapath))
}

// PlugIntoOpenVSwitch creates a machine without an address, on an access port of br0 that has the machine's name.
func (s *Scenario) PlugIntoOpenVSwitch(node, name, vlan string) *Workload {
	s.t.Helper()
	s.Netns(name)
	s.Run(node, "ip link add "+name+" up arp off type veth peer name eth0 netns "+name)
	s.Run(node, "ovs-vsctl add-port br0 "+name+" tag="+vlan)
	w := s.workload[len(s.workload)-1]
	w.Run("ip link set eth0 up")
	s.Shell(Machine, w.exec("ethtool -K eth0 tx off >/dev/null"))
	return w
}

// NameOpenVSwitch brings up a node whose NIC and address are on an Open vSwitch bridge, and names each link of that
// bridge in a network. The network must work, or its printed fix must. The kernel datapath needs the virtual machine.
func (s *Scenario) NameOpenVSwitch(datapath Datapath) {
	s.t.Helper()
	const (
		ping   = "ping -q -c 1 -W 1 "
		office = "nodectl network add office 192.168.1.0/24 --gateway 192.168.1.1 --range 192.168.1.100-192.168.1.199 "
		tagged = "nodectl network add office 10.35.10.0/24 --range 10.35.10.100-10.35.10.199 "
		addTo  = " ovs-office tag=10 -- set interface ovs-office type=internal`"
	)
	s.Up(lab.Options{Nodes: 1})
	s.StartOpenVSwitch("node1", datapath)
	s.Shell("node1", `
ovs-vsctl set bridge br0 other-config:hwaddr=02:00:00:00:35:01 -- add-port br0 eth0
ip address flush dev eth0
ip link set eth0 arp off
ip address add 192.168.1.11/24 dev br0
ip link set br0 up
ip route add default via 192.168.1.1`)
	s.Run("router", "ip neigh flush all")
	s.PlugIntoOpenVSwitch("node1", "printer", "10").Run("ip address add 10.35.10.5/24 dev eth0")
	s.Netns("web")

	hostIsConnected := func() {
		s.t.Helper()
		s.Until("router", ping+"192.168.1.11")
		s.Reject(s.Run("node1", "ovs-vsctl show"), "error")
	}
	remove := func() {
		s.t.Helper()
		s.Run("node1", "nodectl network rm office")
		s.Gone("node1", "ip link", "nn-office")
		s.Until("node1", "ip -4 address show br0", `192\.168\.1\.11/24`)
		hostIsConnected()
	}
	reaches := func(addr string) {
		s.t.Helper()
		s.Run("node1", "nodectl attach --netns web --network office")
		s.Until(Machine, "ip netns exec web "+ping+addr)
		hostIsConnected()
		s.Run("node1", "nodectl detach web")
	}

	for _, refused := range []struct{ command, fix string }{
		{office + "--bridge br0", "`--uplink br0`"},
		{office + "--uplink eth0", "`--uplink br0`"},
		{office + "--uplink eth0 --interfaces macvlan", "`--uplink br0`"},
		{"nodectl network add office 10.35.10.0/24 --bridge br0", "`--uplink br0`"},
		{tagged + "--bridge br0 --vlan 10", "`ovs-vsctl add-port br0" + addTo},
		{tagged + "--uplink ovs-" + string(datapath) + " --vlan 10", "`ovs-vsctl add-port BRIDGE" + addTo},
		{tagged + "--uplink eth0 --vlan 10", "`ovs-vsctl add-port \\$\\(ovs-vsctl iface-to-br eth0\\)" + addTo},
	} {
		s.Want(s.Run("node1", refused.command), "^warning: network office.*Open vSwitch.*"+refused.fix)
		status, _ := s.Exec("node1", "nodectl status") // its exit status reports the problem
		s.Want(status, refused.fix)
		s.Reject(s.Run("node1", "ip link show eth0"), "master nn-")
		s.Reject(s.Run("node1", "ip link"), `^\d+: (eth0\.10|nn-office@)`)
		s.Reject(s.Run("node1", "ip route"), "nn-office")
		if strings.Contains(refused.command, "--bridge") {
			s.Want(s.Fail("node1", "nodectl attach --netns web --network office"), refused.fix)
		}
		hostIsConnected()
		remove()
	}

	// auto is first: right after an address has moved, it may find no interface until its next try, a minute later.
	for _, uplink := range []string{"auto", "br0"} {
		s.Run("node1", office+"--uplink "+uplink)
		s.Until("node1", "ip -4 address show nn-office", `192\.168\.1\.11/24`)
		s.Want(s.Run("node1", "nodectl confirm"), "br0 stays an uplink")
		reaches("192.168.1.1")
		s.Until("node1", "nodectl status")
		remove()
	}

	s.Run("node1", office+"--uplink br0 --interfaces macvlan")
	reaches("192.168.1.1")
	remove()

	if datapath == KernelDatapath { // only the virtual machine is sure to have VLAN links
		s.Run("node1", tagged+"--uplink br0 --vlan 10")
		reaches("10.35.10.5")
		remove()
	}

	// The printed command works, and so does a port that Open vSwitch creates again.
	addPort := s.Match(s.Run("node1", tagged+"--uplink eth0 --vlan 10"), "`(ovs-vsctl [^`]+)`")
	remove()
	s.Shell("node1", addPort)
	s.Run("node1", tagged+"--uplink ovs-office")
	reaches("10.35.10.5")
	s.Run("node1", "ovs-vsctl del-port ovs-office")
	s.Shell("node1", addPort)
	reaches("10.35.10.5")
	s.Until("node1", "nodectl status")
}
