package faults

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestPaths: in four ways packets between node1 and another node are lost, though every
// node is alive. The status names each with its fix, and a smaller path MTU is adopted.
// After the repair everything is green again.
func TestPaths(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 5, Nodefile: pinned})
	a, d := s.Workload(1, "a", ""), s.Workload(5, "d", "")
	const limit = 2 * time.Minute

	firewall := func(node, policy, rules string) {
		s.Shell(node, fmt.Sprintf("nft 'table inet fw { chain in { type filter hook input priority 0; policy %s; %s; }; }'", policy, rules))
	}
	// An ordinary server, on which nobody thought of the tunnel.
	firewall("node2", "drop", "ct state established,related accept; tcp dport { 22, 7946, 7947 } accept; udp dport 7946 accept")
	firewall("node3", "accept", "tcp dport 7947 drop; tcp sport 7947 drop")
	s.Shell("node4", `nft 'table inet fw { chain in { type filter hook input priority 0; udp dport 4789 drop; }
		chain out { type filter hook output priority 0; udp dport 4789 drop; }; }'`)
	s.Shell(scenario.Machine, "ip -n "+s.Lab.Name()+"-lan link set node5 mtu 1400")

	want := map[string]string{
		"node2": "packets to its port 4789/udp do not arrive there: chain inet fw in drops them",
		"node3": "no connection to its port 7947/tcp",
		"node4": "packets to its port 4789/udp do not arrive there; its packets to port 4789/udp do not arrive here",
		"node5": "",
	}
	var fix string
	s.Eventually("node1 names each fault", limit, func() error {
		for _, p := range status(t, s, 1).Peers {
			switch {
			case p.State != "alive":
				return fmt.Errorf("%s is %s", p.Name, p.State)
			case p.Path == nil || (p.Path.Problem != "") != (want[p.Name] != "") || !strings.Contains(p.Path.Problem, want[p.Name]):
				return fmt.Errorf("%s: %+v, want %q", p.Name, p.Path, want[p.Name])
			case p.Name == "node2":
				fix = p.Path.Fix
			case p.Name == "node5" && (p.Path.MTU != 1400 || p.MTU != 1350):
				return fmt.Errorf("node5: path MTU %d, routes use %d", p.Path.MTU, p.MTU)
			}
		}
		return nil
	})
	s.Want(s.Run("node1", "nodectl status"), `^paths +FAIL`, `fix: `, `^node3 +alive .* no connection to its port 7947/tcp`)
	out, _ := s.Exec("node1", "nodectl doctor") // its exit status is 1
	s.Want(out, `^peer node2 +FAIL .* chain inet fw in drops them`)
	s.Want(a.Run("ping -c1 -W2 -M do -s 1322 "+d.Addr), "1 received")
	out, _ = a.Exec("ping -c1 -W2 -M do -s 1323 " + d.Addr)
	s.Want(out, `mtu ?= ?1350`)

	// The printed command is the repair, for all others at once.
	command, _ := strings.CutPrefix(fix, "on node2: ")
	s.Want(command, "^nft insert rule inet fw in ip saddr 192.168.1.0/24 ")
	s.Shell("node2", command)
	s.Shell("node3", "nft delete table inet fw")
	s.Shell("node4", "nft delete table inet fw")
	s.Shell(scenario.Machine, "ip -n "+s.Lab.Name()+"-lan link set node5 mtu 1500")
	s.Eventually("all nodes are green", limit, func() error {
		for i := 1; i <= 5; i++ {
			st := status(t, s, i)
			for _, x := range st.Subsystems {
				if !x.OK || x.Name == "paths" {
					return fmt.Errorf("node%d: %+v", i, x)
				}
			}
			for _, p := range st.Peers {
				if p.Path == nil || !p.Path.Reached || p.Path.Problem != "" || p.MTU != 1450 {
					return fmt.Errorf("node%d: %s has MTU %d and %+v", i, p.Name, p.MTU, p.Path)
				}
			}
		}
		return nil
	})
}

func status(t *testing.T, s *scenario.Scenario, i int) *api.Status {
	t.Helper()
	c := s.Lab.Node(i).Client()
	defer c.Close()
	st, err := c.Status(t.Context())
	must(t, err)
	return &st
}
