package vm

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

// TestSystemFlows: an established connection between workloads of two nodes skips the IP stack. Rules that somebody
// adds hold for it nevertheless, and it outlives the daemon.
func TestSystemFlows(t *testing.T) {
	needs.Linux(t, 5, 14)
	s := scenario.Up(t, lab.Options{Nodes: 2})
	client, server := s.Workload(1, "client", ""), s.Workload(2, "server", "")
	server.Serve(80)
	more := asking(s, client, server.Addr)
	more()
	skips := func() {
		t.Helper()
		for _, node := range []string{"node1", "node2"} {
			s.Until(node, "cat /proc/net/nf_conntrack", `dport=80 .*\[OFFLOAD\]`)
		}
		more()
	}
	skips()
	// Nothing tracks the tunnel's packets themselves.
	s.Gone("node1", "cat /proc/net/nf_conntrack", "dport=4789")

	s.Shell("node1", `nft -f - <<END
table inet other {
  chain forward { type filter hook forward priority 0; tcp dport 80 counter drop; }
}
END`)
	s.Until("node1", "nft list table inet other", "counter packets [1-9]")
	s.Run("node1", "nft delete table inet other")
	skips()

	// A firewall may accept new connections alone.
	s.Shell("node1", `nft -f - <<END
table inet other {
  chain input { type filter hook input priority 0; udp dport 4789 ct state new accept; udp dport 4789 ct state untracked drop; }
}
END`)
	s.Until("node1", "cat /proc/net/nf_conntrack", "dport=4789")
	skips()

	restart(s, "")
	skips()
}

func TestSystemFlowCache(t *testing.T) { scenario.New(t).FlowCache("vxlan") }
