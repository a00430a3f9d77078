// Package virtio tests fast_tunnel on a NIC with a real driver, in a virtual machine of its own.
package virtio

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) {
	_ = os.Setenv("NODENET_VM_NICS", "1") // the name is valid
	scenario.MainVM(m)
}

// plugIn replaces the veth of node1 by one virtio NIC, and makes the other a port of the LAN's switch.
func plugIn(s *scenario.Scenario) {
	s.Shell(scenario.Machine, strings.NewReplacer("FIRST", "nsenter --net="+scenario.FirstNetns, "LAB", s.Lab.Name(),
		"ADDR", s.Lab.Node(1).Addr.String()).Replace(`
ip -n LAB-node1 link del eth0
FIRST ip link set eth0 netns /run/netns/LAB-node1
FIRST ip link set eth1 netns /run/netns/LAB-lan
ip -n LAB-lan link set eth1 master lan0 up
ip -n LAB-node1 link set eth0 up
ip -n LAB-node1 address add ADDR/24 dev eth0
ip -n LAB-node1 route add default via 192.168.1.1`))
	s.Want(s.Run("node1", "ethtool -i eth0"), "driver: virtio_net")
}

// unplug gives the NICs back. The kernel would do so only when the last user of their namespace has ended.
func unplug(s *scenario.Scenario) {
	s.CheckLabs()
	if err := s.Lab.Kill(s.T().Context(), "node1", syscall.SIGTERM); err != nil {
		s.T().Fatal(err)
	}
	s.Run("node1", "ip link set eth0 netns "+scenario.FirstNetns)
	s.Existing(s.Lab.Name() + "-lan").Run("ip link set eth1 netns " + scenario.FirstNetns)
}

// TestSystemFastTunnel: small and large messages arrive intact in both IP versions, whoever computes checksums and
// segments.
func TestSystemFastTunnel(t *testing.T) {
	if out, err := exec.Command("/modprobe", "virtio_net").CombinedOutput(); err != nil { // before the links are listed
		t.Fatalf("%v: %s", err, out)
	}
	s := scenario.Up(t, lab.Options{Nodes: 2, Stopped: true,
		Nodefile: "network pods 10.244.0.0/16 fd00:10:244::/112\nservices 10.96.0.0/12 fd00:10:96::/108\n"})
	plugIn(s)
	nodes := []string{"node1", "node2"}
	for i, node := range nodes {
		// A rule that asks the time turns the flowtable off. That leaves a received packet's sum outdated, so the kernel
		// would log the "hw csum failure" by which this test finds such faults of the programs.
		s.Run(node, "nft 'table inet other { chain c { type filter hook forward priority 0; meta day 0 accept; }; }'")
		s.AddNodeSetting(i+1, "fast_tunnel")
	}
	s.Until("node1", "nodectl routes", `10\.244\.\d+\.0/24.*node2`)
	s.CountSlowPath(nodes...)
	client, server := s.Workload(1, "client", ""), s.Workload(2, "server", "--label app=echo")
	server.Echo(7)
	s.Run("node1", "nodectl service add echo --vip 10.96.0.30 --vip fd00:10:96::1e --port 80:7 --select app=echo")
	// Only busy links get the cache. Each ping is 30 fragments, so that an emulated processor makes enough packets.
	client.Start("ping -q -s 20000 -i 0.1 " + server.Addr)

	for _, offloads := range []string{"on", "off"} {
		set := fmt.Sprintf("tx %[1]s sg %[1]s tso %[1]s gso %[1]s gro %[1]s rx-gro-hw %[1]s", offloads)
		s.Run("node1", "ethtool -K eth0 "+set)
		s.Existing(s.Lab.Name() + "-lan").Run("ethtool -K eth1 " + set)
		s.Want(s.Run("node1", "ethtool -k eth0"), "^tx-checksumming: "+offloads, "^tcp-segmentation-offload: "+offloads)
		for _, vip := range []string{"10.96.0.30:80", "[fd00:10:96::1e]:80"} {
			conn := client.Chat(0, vip)
			for _, node := range nodes {
				s.Takes(conn, node, scenario.PastTunnel, true)
			}
			conn.SetSize(60_000)
			want := conn.Trips() + 100
			s.Eventually("large messages come back", time.Minute, func() error {
				if conn.Err() != nil || conn.Trips() < want {
					return fmt.Errorf("%d are missing: %w", want-conn.Trips(), conn.Err())
				}
				return nil
			})
			conn.Reset()
		}
	}
	for _, w := range []*scenario.Workload{client, server} {
		s.Want(w.Run("nstat -asz TcpInCsumErrors IpInHdrErrors"), `CsumErrors +0 `, `HdrErrors +0 `)
	}
	for _, node := range nodes {
		s.Want(s.Run(node, "nstat -asz UdpInCsumErrors IpInHdrErrors"), `CsumErrors +0 `, `HdrErrors +0 `)
	}
	s.Reject(s.Run(scenario.Machine, "dmesg --level err,warn"), "hw csum failure", "bad offload", "WARNING: CPU")
	unplug(s)
}
