package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// restart adds blocks to the Nodefile of node1, in the place of those added before. The daemon makes links when it starts.
func restart(s *scenario.Scenario, blocks string) {
	s.T().Helper()
	n := s.Lab.Node(1)
	file, before := filepath.Join(n.Dir, "Nodefile"), filepath.Join(s.Dir(), "before")
	s.Run(scenario.Machine, "cp -n "+file+" "+before)
	base, err := os.ReadFile(before)
	if err == nil {
		err = os.WriteFile(file, append(base, blocks...), 0o644)
	}
	if err == nil {
		err = s.Lab.Kill(s.T().Context(), n.Name, unix.SIGTERM)
	}
	if err == nil {
		err = s.Lab.Start(s.T().Context(), n.Name)
	}
	if err != nil {
		s.T().Fatal(err)
	}
}

// asking starts a client that asks a server once a second, by one connection. Each call of more waits until it has had
// further answers there.
func asking(s *scenario.Scenario, w *scenario.Workload, server string) (more func()) {
	s.T().Helper()
	client := w.Start("curl -sv --rate 60/m http://" + server + "/?[1-9999]")
	answers := func() int { return strings.Count(client.Output(), " saw ") }
	return func() {
		s.T().Helper()
		want := answers() + 4
		s.Eventually("further answers", 6*soon, func() error {
			if got := answers(); got < want {
				return fmt.Errorf("%d answers, want %d", got, want)
			}
			return nil
		})
		if n := strings.Count(client.Output(), "* Connected to"); n != 1 {
			s.T().Fatalf("%d connections, want 1", n)
		}
	}
}

// TestSystemBonds: a connection survives the loss of each port in turn, in the modes that use all ports.
func TestSystemBonds(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	friend := s.Host("friend", "192.168.1.3")
	blocks := ""
	for i, mode := range []string{"802.3ad", "balance-xor"} {
		a, b := fmt.Sprint("eth", 2*i+1), fmt.Sprint("eth", 2*i+2)
		s.Shell(scenario.Machine, strings.NewReplacer("NODE", s.Lab.Name()+"-node1", "BOND", fmt.Sprint("bond", i), "MODE", mode, "I", fmt.Sprint(i)).Replace(fmt.Sprintf(`
ip -n friend link add BOND type bond mode MODE miimon 100
for dev in %s %s; do
  ip link add $dev netns NODE type veth peer name $dev netns friend
  ip -n friend link set $dev master BOND
done
ip -n friend address add 10.17.I.3/24 dev BOND
ip -n friend link set BOND up`, a, b)))
		blocks += fmt.Sprintf("link team%d {\n    bond %s %s\n    mode %s\n    address 10.17.%[1]d.1/24\n}\n", i, a, b, mode)
	}
	restart(s, blocks)
	s.Serve("node1", "node1", 80)
	for i, mode := range []string{"802.3ad", "balance-xor"} {
		both := func() {
			t.Helper()
			for n := 2*i + 1; n <= 2*i+2; n++ {
				s.Until("node1", fmt.Sprintf("cat /sys/class/net/eth%d/bonding_slave/mii_status", n), "^up")
			}
			if mode == "802.3ad" {
				s.Until("node1", fmt.Sprintf("cat /sys/class/net/team%d/bonding/ad_num_ports", i), "^2")
			}
		}
		both()
		server := fmt.Sprintf("10.17.%d.1", i)
		s.Until(scenario.Machine, "ip netns exec friend ping -c 1 -W 2 "+server, "1 received")
		more := asking(s, friend, server)
		more()
		for n := range 2 {
			cable := fmt.Sprintf("ip -n friend link set eth%d ", 2*i+n+1)
			s.Run(scenario.Machine, cable+"down")
			more()
			s.Run(scenario.Machine, cable+"up")
			both()
		}
		more()
	}
}

// TestSystemBondOfTheHost: the network card with the host's address becomes the port of a bond. The host keeps its address
// and its connections there. Unless somebody confirms, the card gets them back.
func TestSystemBondOfTheHost(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	lan := s.Lab.Name() + "-lan"
	s.Shell(scenario.Machine, "ip link add eth1 netns "+s.Lab.Name()+"-node1 type veth peer name second netns "+lan+
		"\nip -n "+lan+" link set second master lan0 up")
	friend := s.Host("friend", "192.168.1.3")
	carries := func(dev string) {
		t.Helper()
		s.Until("node1", "ip -4 address show dev "+dev, `192\.168\.1\.11/24`)
		s.Until("node1", "ip route show default", "^default via 192.168.1.1 dev "+dev)
		s.Until("outside", "ping -c 1 -W 2 192.168.1.11", "1 received")
	}
	mac := strings.TrimSpace(s.Run("node1", "cat /sys/class/net/eth0/address"))
	s.Serve("node1", "node1", 80)
	more := asking(s, friend, "192.168.1.11")
	more()
	const block = "link uplink {\n    bond eth0 eth1\n}\n"
	restart(s, block)
	s.Until("node1", "nodectl confirm", "eth0 stays an uplink")
	carries("uplink")
	s.Want(s.Run("node1", "cat /sys/class/net/uplink/address"), "^"+mac+"$")
	more()
	s.Until("node1", "cat /sys/class/net/eth1/bonding_slave/mii_status", "^up")
	s.Run(scenario.Machine, "ip -n "+lan+" link set node1 down") // the cable of eth0
	s.Until("node1", "cat /sys/class/net/uplink/bonding/active_slave", "^eth1")
	carries("uplink")
	more()
	s.Run(scenario.Machine, "ip -n "+lan+" link set node1 up")

	restart(s, strings.Replace(block, "eth1", "eth1\n    mode balance-xor", 1)) // a new bond
	s.Until("node1", "cat /sys/class/net/uplink/bonding/mode", "^balance-xor")
	carries("uplink")
	more()

	restart(s, "")
	carries("eth0")
	s.Gone("node1", "nodectl links", "^uplink ")
	more()

	restart(s, block) // nobody confirms
	s.Until("node1", "sh -c 'nodectl status; true'", "nobody confirmed")
	carries("eth0")
	more()
}
