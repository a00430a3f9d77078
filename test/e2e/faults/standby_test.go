package faults

import (
	"fmt"
	"slices"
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

	// The switch counts the holder's ARP replies to each other node. Only the standby gets a steady stream.
	nft := "ip netns exec " + s.Lab.Name() + "-lan nft "
	s.Run(scenario.Machine, nft+"add table bridge cut ; add chain bridge cut f { type filter hook forward priority 0 ; }")
	probed := func() string {
		s.Run(scenario.Machine, nft+"flush chain bridge cut f")
		for _, node := range others {
			s.Run(scenario.Machine, nft+fmt.Sprintf("add rule bridge cut f iifname %s oifname %s arp operation reply counter",
				holder, node))
		}
		const stream = `oifname "(node\d)".* packets ([89]|\d\d+) `
		return s.Match(s.Until(scenario.Machine, nft+"list chain bridge cut f", stream), stream)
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
