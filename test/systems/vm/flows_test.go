package vm

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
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

	// The kernel reports no change of an ipset.
	s.Run("node1", "ipset create banned hash:ip")
	s.Run("node1", "iptables-nft -A FORWARD -m set --match-set banned src -j DROP")
	more()
	s.Run("node1", "ipset add banned "+client.Addr)
	s.Until("node1", "iptables-nft -vnxL FORWARD", `^ *[1-9]\d* +\d+ +DROP`)
	s.Run("node1", "nft delete table ip filter")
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

	// The limit of the connection table is one for all namespaces.
	const machine = "nsenter --net=" + scenario.FirstNetns + " "
	limit := machine + "sysctl -w net.netfilter.nf_conntrack_max="
	defer s.Run(scenario.Machine, limit+strings.TrimSpace(s.Run("node1", "sysctl -n net.netfilter.nf_conntrack_max")))
	s.Shell("node1", `bash -c 'for port in {1..200}; do echo >/dev/udp/192.168.1.1/$port; done'`)
	s.Run(scenario.Machine, limit+"100")
	status := s.Until("node1", "sh -c 'nodectl status || true'", `^host +FAIL\s+error: .*connection table is full`)
	s.Run(scenario.Machine, machine+s.Match(status, `fix: (sysctl -w \S+)`))
	s.Gone("node1", "nodectl status", "connection table")
	s.Want(client.Run("curl -sS http://"+server.Addr), "^server saw")
}

func TestSystemFlowCache(t *testing.T) { scenario.New(t).FlowCache("vxlan") }
