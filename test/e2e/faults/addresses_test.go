package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// twoCards gives a node of an idle lab what every virtual machine of VirtualBox has: a first
// card behind a NAT of its own, with the same address on each machine, and the default route there.
func twoCards(s *scenario.Scenario, i int) {
	s.T().Helper()
	s.Netns(fmt.Sprintf("nat%d", i))
	s.Shell(scenario.Machine, strings.NewReplacer("NAT", fmt.Sprintf("nat%d", i), "NODE", s.Lab.Name()+"-"+nodeName(i)).Replace(`
ip link add nat0 netns NODE type veth peer name eth0 netns NAT
ip -n NAT address add 10.0.2.2/24 dev eth0
ip -n NAT link set eth0 up
ip -n NODE address add 10.0.2.15/24 dev nat0
ip -n NODE link set nat0 up
ip -n NODE route replace default via 10.0.2.2`))
}

// arrives waits until packets pass between two workloads.
func arrives(s *scenario.Scenario, a, b *scenario.Workload) {
	s.T().Helper()
	s.Eventually("packets arrive", soon, func() error {
		out, err := a.Exec("ping -q -c 1 -W 1 " + b.Addr)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	converged(s.T(), s)
}

// TestTwoCards: the README's commands on two such machines, with no setting at all. Both nodes
// find out that the others reach them on their second card.
func TestTwoCards(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Idle: true})
	prepare(t, s, 1)
	prepare(t, s, 2)
	for i := 1; i <= 2; i++ {
		twoCards(s, i)
		dir := s.Lab.Node(i).Dir
		must(t, os.RemoveAll(filepath.Join(dir, "state")))
		must(t, os.WriteFile(filepath.Join(dir, "Nodefile"), []byte(pinned), 0o600))
	}
	must(t, s.Lab.Start(t.Context(), "node1"))
	var token string
	s.Eventually("node1 gives a token", soon, func() (err error) {
		token, err = s.Lab.Exec(t.Context(), "node1", "nodectl", "token")
		return err
	})
	dir := s.Lab.Node(2).Dir
	s.Run("node2", "nodectl join "+strings.TrimSpace(token)+" --config "+dir+"/Nodefile --state "+dir+"/state")
	must(t, s.Lab.Start(t.Context(), "node2"))
	converged(t, s)
	for i := 1; i <= 2; i++ {
		s.Eventually(nodeName(i)+" advertises its LAN address", soon, func() error {
			st, err := client(t, s, i).Status(t.Context())
			if want := s.Lab.Node(i).Addr; err == nil && st.Advertise != want {
				err = fmt.Errorf("it advertises %s, want %s", st.Advertise, want)
			}
			return err
		})
	}
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "")
	arrives(s, a, b)

	// The second card gets another address, after a while without any: the first one is of no use.
	s.Run("node2", "ip address del 192.168.1.12/24 dev eth0")
	s.Eventually("node2 says so", soon, func() error {
		out, _ := s.Exec("node2", "nodectl status")
		return contains(out, "no interface of this host has the address 192.168.1.12")
	})
	s.Run("node2", "ip address add 192.168.1.77/24 dev eth0")
	arrives(s, a, b)

	// Another card takes its place, with another name and address.
	s.Shell("node2", `
ip address flush dev eth0
ip link set eth0 down
ip link set eth0 name eth9
ip address add 192.168.1.88/24 dev eth9
ip link set eth9 up`)
	s.Eventually("node1 sees it there", soon, func() error {
		out, err := s.Exec("node1", "nodectl peers")
		return errors.Join(err, contains(out, "192.168.1.88"))
	})
	arrives(s, a, b)
	for i := 1; i <= 2; i++ {
		s.Reject(daemonLog(s.Lab.Node(i), 0), `copies of one disk`, `panic`)
	}
}

// readdress changes the address of a node as a DHCP client does.
func readdress(s *scenario.Scenario, node, from, to string) {
	s.T().Helper()
	s.Shell(node, fmt.Sprintf("ip address del %s/24 dev eth0\nip address add %s/24 dev eth0", from, to))
}

// TestAddressFollowed: addresses change while the daemons run, and nobody restarts them. Only
// the Nodefile of node3 names one.
func TestAddressFollowed(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Idle: true})
	for i := 1; i <= 3; i++ {
		prepare(t, s, i)
		if i == 3 {
			break
		}
		file := filepath.Join(s.Lab.Node(i).Dir, "Nodefile")
		text, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(file, []byte(strings.Replace(string(text), "advertise "+s.Lab.Node(i).Addr.String(), "", 1)), 0o600))
	}
	start(t, s, "node1", "node2", "node3")
	a, b, c := s.Workload(1, "a", ""), s.Workload(2, "b", "--publish 8080:80"), s.Workload(3, "c", "")
	b.Serve(80)
	works := func(addr string) {
		t.Helper()
		s.Eventually("workloads and published ports are reached, with node2 at "+addr, soon, func() error {
			for _, cmd := range []struct {
				from    *scenario.Workload
				cmdline string
			}{
				{a, "ping -q -c 1 -W 1 " + b.Addr}, {b, "ping -q -c 1 -W 1 " + a.Addr}, {c, "ping -q -c 1 -W 1 " + b.Addr},
				{a, "ping -q -c 1 -W 1 " + c.Addr}, {c, curl + addr + ":8080"},
			} {
				if out, err := cmd.from.Exec(cmd.cmdline); err != nil {
					return fmt.Errorf("%s: %s: %w: %s", cmd.from.Name, cmd.cmdline, err, out)
				}
			}
			out, err := s.Exec("node3", "dig +short +tries=1 +time=1 @"+addr+" b.default.pod.cluster.local")
			if err == nil {
				err = contains(out, b.Addr)
			}
			return err
		})
		converged(t, s)
	}
	works("192.168.1.12")

	began := time.Now()
	readdress(s, "node2", "192.168.1.12", "192.168.1.77")
	works("192.168.1.77")
	t.Logf("followed after %s", time.Since(began).Round(100*time.Millisecond))

	// The whole card is gone for a while.
	s.Run("node2", "ip address flush dev eth0")
	s.Eventually("node2 says so", soon, func() error {
		out, _ := s.Exec("node2", "nodectl status")
		return contains(out, "no interface of this host has the address 192.168.1.77")
	})
	s.Eventually("node1 misses it", soon, func() error {
		out, err := s.Exec("node1", "nodectl peers")
		if err == nil {
			err = contains(out, "dead")
		}
		return err
	})
	s.Run("node2", "ip address add 192.168.1.77/24 dev eth0")
	works("192.168.1.77")

	// A Nodefile names an address that is gone.
	s.Run("node3", "ip address flush dev eth0")
	s.Eventually("node3 says so", soon, func() error {
		out, _ := s.Exec("node3", "nodectl doctor")
		return contains(out, "no interface of this host has 192.168.1.13, the `advertise` address of the Nodefile")
	})
	s.Run("node3", "ip address add 192.168.1.13/24 dev eth0")
	works("192.168.1.77")

	// The LAN is renumbered, but for node3.
	readdress(s, "node1", "192.168.1.11", "192.168.1.111")
	readdress(s, "node2", "192.168.1.77", "192.168.1.112")
	works("192.168.1.112")

	// The address changes while the daemon is down.
	kill(t, s, "node2", unix.SIGKILL)
	readdress(s, "node2", "192.168.1.112", "192.168.1.12")
	start(t, s, "node2")
	works("192.168.1.12")
	s.Eventually("node1 keeps the new address on disk, and not the old one", soon, func() error {
		b, err := os.ReadFile(filepath.Join(s.Lab.Node(1).Dir, "state", "cluster.json"))
		if _, peers, _ := strings.Cut(string(b), `"peers"`); err == nil && strings.Contains(peers, "192.168.1.112:") {
			err = fmt.Errorf("the old one is left: %s", peers)
		}
		return errors.Join(err, contains(string(b), "192.168.1.12:"))
	})
	for i := 1; i <= 3; i++ {
		s.Reject(daemonLog(s.Lab.Node(i), 0), `copies of one disk`)
	}
}

// TestAddressFollowed6 is the same on servers that have IPv6 alone.
func TestAddressFollowed6(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Idle: true})
	for i := 1; i <= 2; i++ {
		prepare(t, s, i)
		s.Shell(nodeName(i), fmt.Sprintf(`
ip address flush dev eth0 scope global
ip address add fd00:1::%d/64 dev eth0 nodad
ip route add default via fd00:1::1`, i+10))
		must(t, os.WriteFile(filepath.Join(s.Lab.Node(i).Dir, "Nodefile"), []byte("cluster test {\n    join [fd00:1::11]:7947\n}\n"+pinned), 0o600))
	}
	start(t, s, "node1", "node2")
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "")
	arrives(s, a, b)
	// The provider gives another prefix.
	s.Shell("node2", `
ip address del fd00:1::12/64 dev eth0
ip address add fd00:1::77/64 dev eth0`)
	arrives(s, a, b)
	s.Want(s.Run("node1", "nodectl peers"), `node2 +alive .*fd00:1::77`)
}

// TestDaemonPortTaken: another program, such as Docker Swarm, has a port that the daemon
// needs. Whoever asks for the status reads which program it is, and how to move our port.
func TestDaemonPortTaken(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	for port, directive := range map[int]string{7946: "gossip_port", 7947: "sync_port"} {
		kill(t, s, "node1", unix.SIGTERM)
		other := s.Serve("node1", "swarm", port)
		must(t, s.Lab.Start(t.Context(), "node1"))
		s.Eventually("the status names the program", soon, func() error {
			if s.Lab.Node(1).Proc.Alive() {
				return errors.New("the daemon runs")
			}
			out, _ := s.Exec("node1", "nodectl status")
			return errors.Join(contains(out, directive), contains(out, "address already in use by nodectl (pid "))
		})
		other.Stop()
		start(t, s, "node1")
	}
}
