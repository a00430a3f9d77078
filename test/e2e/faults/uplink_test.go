package faults

import (
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestUplink: the only network card of a host becomes the port of a bridge. The host keeps its
// address and routes. Unless somebody confirms, the card gets them back, also when the daemon
// has died.
func TestUplink(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: pinned})
	carries := func(dev string) {
		t.Helper()
		s.Until("node1", "ip -4 address show dev "+dev, `192\.168\.1\.11/24`)
		s.Until("outside", "ping -c1 -W1 192.168.1.11")
	}
	status := func(text string) { // the command fails while something is wrong
		t.Helper()
		s.Until("node1", "sh -c 'nodectl status; true'", text)
	}
	// The time for confirming is over. Without their lock, daemon or guard could write back what they have just read.
	late := func() {
		t.Helper()
		dir := s.Lab.Node(1).Dir + "/state"
		s.Run("node1", "flock "+dir+` sed -i 's/"untilUptime": [0-9]*/"untilUptime": 1/' `+dir+"/uplinks.json")
	}
	routes := s.Run("node1", "ip route show default")

	// Nobody confirms.
	s.Run("node1", "nodectl network add office 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 --range 192.168.1.100-192.168.1.199")
	carries("nn-office")
	status("run `nodectl confirm` to keep it so")
	late()
	carries("eth0")
	status("nobody confirmed")
	if now := s.Run("node1", "ip route show default"); now != routes {
		t.Errorf("the default route was %s and is %s", routes, now)
	}

	// The daemon dies before somebody does.
	s.Want(s.Run("node1", "nodectl confirm"), "eth0 becomes an uplink again")
	carries("nn-office")
	kill(t, s, "node1", unix.SIGKILL)
	late()
	carries("eth0")

	// Somebody confirms.
	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Until("node1", "nodectl confirm", "eth0 becomes an uplink again")
	carries("nn-office")
	s.Want(s.Run("node1", "nodectl confirm"), "eth0 stays an uplink")
	press := s.Workload(1, "press", "--name press --network office")
	s.Want(press.Run("curl -sS -m 5 http://203.0.113.10/"), `^outside saw `+press.Addr+`$`)
	s.Want(press.Run("dig +short +timeout=2 @10.96.0.10 press.default.pod.cluster.local"), `^`+press.Addr+`$`)
	kill(t, s, "node1", unix.SIGTERM)
	start(t, s, "node1")
	s.Until("node1", "nodectl confirm") // there is nothing to confirm
	carries("nn-office")

	// Somebody deletes the bridge, and the host's address with it.
	s.Run("node1", "ip link del nn-office")
	carries("nn-office")
	press.Detach()
	s.Run("node1", "nodectl network rm office")
	carries("eth0")
}
