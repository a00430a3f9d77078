package faults

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// holdPort listens on a node, as a program other than nodectl.
func holdPort(s *scenario.Scenario, node, port string) *scenario.Process {
	s.T().Helper()
	return holdAddress(s, node, "0.0.0.0", port)
}

// holdAddress is holdPort for one address.
func holdAddress(s *scenario.Scenario, node, addr, port string) *scenario.Process {
	s.T().Helper()
	p := s.Background(node, "python3 -c \"import socket, signal; s = socket.create_server(('"+addr+"', "+port+")); signal.pause()\"")
	s.Until(node, "ss -ltn", addr+":"+port+" ")
	return p
}

// TestChosenPorts: a new cluster avoids the ports of other programs, and its tokens and snapshots pass its choice on.
func TestChosenPorts(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Idle: true})
	prepare(t, s, 1)
	prepare(t, s, 2)
	for i := 1; i <= 2; i++ {
		dir := s.Lab.Node(i).Dir
		must(t, os.RemoveAll(filepath.Join(dir, "state")))
		must(t, os.WriteFile(filepath.Join(dir, "Nodefile"), []byte(pinned), 0o600))
	}
	holdPort(s, "node1", "7946")
	s.Run("node1", "ip link add flannel.1 up type vxlan id 1 dstport 4789")
	must(t, s.Lab.Start(t.Context(), "node1"))
	const chosen = "cluster ports .*membership 7956, cluster state 7947, VXLAN 4799"
	s.Until("node1", "nodectl status", chosen)
	token, err := s.Lab.Exec(t.Context(), "node1", "nodectl", "token")
	must(t, err)
	join := "nodectl join " + strings.TrimSpace(token)

	other := holdPort(s, "node2", "7956")
	s.Want(s.Fail("node2", join), `was not changed`, `python3 .* has port 7956/tcp, .*gossip_port`)
	other.Stop()
	s.Run("node2", "ip address add 10.244.1.7/24 dev eth0")
	s.Want(s.Fail("node2", join), "network pods 10.244.0.0/16 overlaps this host's route 10.244.1.0/24 .*renumber")
	s.Run("node2", "ip address del 10.244.1.7/24 dev eth0")
	s.Want(s.Run("node2", join+" --dry-run"), "not joined")
	if _, err := os.Stat(filepath.Join(s.Lab.Node(2).Dir, "state")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the state directory after refusals and a dry run: %v", err)
	}

	s.Run("node2", join)
	start(t, s, "node2")
	s.Want(s.Run("node2", "nodectl status"), chosen)
	for range 2 { // the second call finds the same settings
		s.Run("node2", "nodectl network add apps")
	}
	s.Until("node1", "ip -d link show nv-apps", "dstport 4799")
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "")
	arrives(s, a, b)

	s.Run("node1", "nodectl snapshot save all.snap")
	s.Run("node2", "install -D -t restored "+s.Lab.Node(2).Dir+"/state/cluster.secret")
	s.Run("node2", "nodectl snapshot restore --alone --state "+s.Dir()+"/restored all.snap")
	saved, err := os.ReadFile(s.Dir() + "/restored/cluster.json")
	must(t, err)
	s.Want(string(saved), `"gossip": 7956`, `"tunnel": 4799`)
}

// TestPeerPortStaysWithItsOwner: the daemon does not take a port while its owner restarts.
func TestPeerPortStaysWithItsOwner(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	refuses := func() {
		t.Helper()
		must(t, s.Lab.Start(t.Context(), "node1"))
		s.Eventually("the daemon stops and names the owner", soon, func() error {
			if s.Lab.Node(1).Proc.Alive() {
				return errors.New("the daemon runs")
			}
			out, _ := s.Exec("node1", "nodectl status")
			return contains(out, "port 7946 belongs to python3")
		})
	}
	kill(t, s, "node1", unix.SIGTERM)
	other := holdPort(s, "node1", "7946")
	refuses()
	s.Want(s.Fail("node1", "nodectl handover 7946"), "python3 still has")
	other.Stop()
	refuses()
	s.Want(s.Run("node1", "nodectl handover 7946"), `7946/tcp +python3`)
	start(t, s, "node1")
}

// TestHandoverBesideAStub: a wildcard has met a server and a stub. With `bind`, the server's address alone is handed over.
func TestHandoverBesideAStub(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Idle: true})
	prepare(t, s, 1)
	node := s.Lab.Node(1)
	addr := node.Addr.String()
	bind := func(to string) {
		t.Helper()
		block := "corp.test {\n    bind " + to + "\n    hosts {\n        192.0.2.7 app.corp.test\n    }\n}\n"
		must(t, os.WriteFile(filepath.Join(node.Dir, "Nodefile"), []byte(pinned+block), 0o600))
		must(t, s.Lab.Start(t.Context(), "node1"))
	}
	holdAddress(s, "node1", "127.0.0.53", "53")
	server := holdAddress(s, "node1", addr, "53")
	bind("0.0.0.0")
	s.Until("node1", `sh -c "nodectl status || true"`, "kept for python3")
	kill(t, s, "node1", unix.SIGTERM)
	bind(addr)
	s.Until("node1", `sh -c "nodectl status || true"`, "kept for python3")
	s.Want(s.Fail("node1", "nodectl handover 53"), "python3 still has "+addr+":53")
	server.Stop()
	s.Want(s.Run("node1", "nodectl handover 53"), `53/tcp +python3`)
	s.Until("node1", "dig +short +time=1 +tries=1 app.corp.test @"+addr, "192.0.2.7")
}
