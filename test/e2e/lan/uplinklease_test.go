package lan

import (
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemUplinkLease: a node has its address from the router's DHCP server, a real dnsmasq. The address stays leased
// on the bridge. Without a server that renews it, the uplink is refused.
func TestSystemUplinkLease(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	const conf = "port=0\ndhcp-range=192.168.1.10,192.168.1.20,12h\n"
	mac := s.Match(s.Run("node1", "ip link show eth0"), `link/ether (\S+)`)
	s.Run("node1", "ip address change 192.168.1.11/24 dev eth0 valid_lft 600 preferred_lft 600")
	s.Run("node1", "nodectl network add home 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 "+
		"--range 192.168.1.100-192.168.1.199")
	s.Until("node1", "ip -o address show dev nn-home", `192\.168\.1\.11/24`)
	s.Want(s.Fail("node1", "nodectl confirm"), "no DHCP server responds.*static address")

	t.Log("the server has the lease, under the identifier of the host's client")
	const farOff, clientID = "4000000000", "ff:00:00:00:01:00:02"
	s.File("box.leases", farOff+" "+mac+" 192.168.1.11 * "+clientID+"\n")
	server := dnsmasqAt(s, "box", "192.168.1.2", conf)
	s.Until("node1", "nodectl confirm", "eth0 stays an uplink")
	renewed := `^[123]\d{9} ` + mac + ` 192\.168\.1\.11 `
	s.Until(scenario.Machine, "cat box.leases", renewed+`\S+ `+clientID+`$`)

	t.Log("the lease has ended while the daemon was stopped")
	server.Stop()
	if err := s.Lab.Kill(t.Context(), "node1", syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.File("box.leases", "")
	runDnsmasq(s, "box", conf)
	s.Until(scenario.Machine, "ip netns exec box ss -lun", `:67\b`)
	if err := s.Lab.Start(t.Context(), "node1"); err != nil {
		t.Fatal(err)
	}
	s.Until(scenario.Machine, "cat box.leases", renewed)
	s.Until("node1", "nodectl status --check")
}
