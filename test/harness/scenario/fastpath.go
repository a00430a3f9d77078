package scenario

import (
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

// slowCounters count the TCP packets that take the slow path: on the bridge, and inside VXLAN on the host. The daemon
// takes tables of this name for no firewall.
const slowCounters = `nft -f - <<END
table bridge nodenet-test {
  counter slow {}
  chain c { type filter hook prerouting priority -500; meta l4proto tcp counter name slow; }
}
table inet nodenet-test {
  counter slow {}
  chain tunnel { @th,224,16 0x0800 @th,312,8 6 counter name slow; @th,224,16 0x86dd @th,288,8 6 counter name slow; }
  chain in { type filter hook input priority 0; udp dport 4789 jump tunnel; }
  chain out { type filter hook output priority 0; udp dport 4789 jump tunnel; }
}
END`

// Shortcut is a part of the slow path that packets may skip. Its value is the family of its counter.
type Shortcut string

// The shortcuts.
const (
	PastRules  Shortcut = "bridge" // by the flow cache
	PastTunnel Shortcut = "inet"   // by fast_tunnel, or by the shortcut of an encrypted cluster
)

// CountSlowPath prepares some nodes for Takes, also after a flush of their rules.
func (s *Scenario) CountSlowPath(nodes ...string) {
	s.t.Helper()
	needs.Linux(s.t, 6, 6)
	for _, node := range nodes {
		s.Shell(node, slowCounters)
	}
}

// Takes waits until most packets of a connection take a shortcut on a node, or with want false until they do not. The
// node must carry no other busy TCP connection.
func (s *Scenario) Takes(c *Chatter, node string, past Shortcut, want bool) {
	s.t.Helper()
	const sample = 200 // round trips
	slow := func() int {
		n, _ := strconv.Atoi(s.Match(s.Run(node, "nft list counter "+string(past)+" nodenet-test slow"), `packets (\d+)`))
		return n
	}
	slowBefore := slow()
	before := c.Trips()
	s.Eventually(fmt.Sprintf("on %s, skipping the %s counter is %t", node, past, want), 3*time.Minute, func() error {
		if err := c.Err(); err != nil {
			s.t.Fatalf("the connection has ended: %v", err)
		}
		trips := c.Trips() - before
		if trips < sample {
			return fmt.Errorf("%d round trips", trips)
		}
		now := slow()
		passed := now - slowBefore
		slowBefore = now
		before = c.Trips()
		if (passed < trips/2) != want {
			return fmt.Errorf("%d packets passed it in %d round trips", passed, trips)
		}
		return nil
	})
}

// AddNodeSetting starts or restarts a node with one more line in its block node, and waits for its control socket.
func (s *Scenario) AddNodeSetting(node int, line string) {
	s.t.Helper()
	n := s.Lab.Node(node)
	if n.Proc.PID != 0 {
		if err := s.Lab.Kill(s.t.Context(), n.Name, unix.SIGTERM); err != nil {
			s.t.Fatal(err)
		}
	}
	s.Run(Machine, "sed -i '/^node {/a "+line+"' "+filepath.Join(n.Dir, "Nodefile"))
	if err := s.Lab.Start(s.t.Context(), n.Name); err != nil {
		s.t.Fatal(err)
	}
	s.Until(Machine, "test -S "+n.Socket)
}
