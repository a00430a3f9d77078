package policy

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestOnlyDNSIsExempt: Docker publishes a port on every local address, so also on the resolver's. Policies apply there.
func TestOnlyDNSIsExempt(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	client := s.Workload(1, "confined", "--label app=confined")
	s.Shell("node1", `nft 'table ip runtime { chain published { type nat hook prerouting priority -100;
		fib daddr type local tcp dport 8080 dnat to 203.0.113.10:80; }; }'`)
	const curl = "curl -sS --max-time 2 http://10.96.0.10:8080"
	s.Want(client.Run(curl), "^outside saw")
	s.Shell("node1", "nodectl policy add -f - <<END\npolicy confined {\n select app=confined\n deny egress\n}\nEND")
	client.Fail(curl)
	s.Want(client.Run("dig +short @10.96.0.10 confined.default.pod.cluster.local"), "^"+client.Addr+"$")
}
