package faults

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestStandbyProbesHolder: a floating IP stays while the switch drops all frames between its holder and one other
// node. After a power cut, its standby finds it silent and takes the address.
func TestStandbyProbesHolder(t *testing.T) {
	const addr, silent = "192.168.1.200", "holder of a floating IP does not respond"
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned})
	nodes := []string{"node1", "node2", "node3"}
	for i, node := range nodes {
		s.Workload(i+1, "web-"+node, "--label app=web").Serve(80)
	}
	s.Run("node1", "nodectl service add web --port 80 --select app=web --announce --address "+addr)
	holder := s.Match(s.Until("node1", "nodectl service show web", "announced by node"), `announced by (node\d)`)
	s.Host("pc", "192.168.1.50")
	const request = "ip netns exec pc curl -sS -m 1 http://" + addr + "/"
	s.Until(scenario.Machine, request, " saw ")
	others := slices.DeleteFunc(nodes, func(n string) bool { return n == holder })
	logs := func() string {
		return daemonLog(s.Lab.Node(1), 0) + daemonLog(s.Lab.Node(2), 0) + daemonLog(s.Lab.Node(3), 0)
	}

	// The switch counts the holder's responses to SYNs. Each candidate sends four a second, and the standby four more.
	nft := "ip netns exec " + s.Lab.Name() + "-lan nft "
	s.Run(scenario.Machine, nft+"add table bridge cut ; add chain bridge cut f { type filter hook forward priority 0 ; }")
	probed := func() (standby string) {
		s.Run(scenario.Machine, nft+"flush chain bridge cut f")
		for _, node := range others {
			s.Run(scenario.Machine, nft+fmt.Sprintf("add rule bridge cut f iifname %s oifname %s "+
				"tcp sport 7947 tcp flags syn counter", holder, node))
		}
		s.Eventually("one node probes the holder more often", soon, func() error {
			listing := s.Run(scenario.Machine, nft+"list chain bridge cut f")
			var counts [2]int
			for i, node := range others {
				counts[i], _ = strconv.Atoi(s.Match(listing, `oifname "`+node+`".* packets (\d+) `)) // it matched digits
			}
			const lead = 16
			switch {
			case counts[0] >= counts[1]+lead:
				standby = others[0]
			case counts[1] >= counts[0]+lead:
				standby = others[1]
			default:
				return fmt.Errorf("%v got %v responses", others, counts)
			}
			return nil
		})
		return standby
	}
	standby := probed()
	for _, pair := range [][2]string{{holder, standby}, {standby, holder}} {
		s.Run(scenario.Machine, nft+fmt.Sprintf("insert rule bridge cut f iifname %s oifname %s drop", pair[0], pair[1]))
	}
	s.Eventually("the witness objects", soon, func() error { return contains(logs(), "it responds to a witness") })
	s.Reject(logs(), silent)
	s.Want(s.Run(standby, "nodectl service show web"), "announced by "+holder)

	probed()
	s.Run(scenario.Machine, "nodectl lab cut "+holder)
	kill(t, s, holder, unix.SIGKILL)
	s.Eventually("the standby finds the holder silent", soon, func() error { return contains(logs(), silent) })
	s.Until(scenario.Machine, request, " saw ")
	for _, node := range others {
		s.Until(node, "nodectl service show web", "announced by "+standby)
	}
	if n := strings.Count(logs(), silent); n != 1 {
		t.Errorf("%d reports of a silent holder, want one", n)
	}
}
