package lan

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemUnfitOwner: floating IPs leave a live node that cannot serve them.
func TestSystemUnfitOwner(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pairNodefile + "network pods 10.244.0.0/16\n", Stopped: true})
	other := map[string]string{"node1": "node2", "node2": "node1"}
	for _, node := range []string{"node1", "node2"} {
		if err := s.Lab.Start(t.Context(), node); err != nil {
			t.Fatal(err)
		}
		s.Until(node, "nodectl confirm", "eth0")
	}
	s.Until("node1", "nodectl status", `served with node2(:|$)`)
	s.Host("pc", "192.168.1.3")

	s.Run("node1", "nodectl service add plain --port 81 --backend 192.168.1.3 --address 192.168.1.200")
	s.Until("node2", "nodectl status", "cannot reach external address 192.168.1.200")

	t.Log("a firewall drops what the owner forwards")
	s.Run("node1", "nodectl service add w --port 80 --backend 192.168.1.3 --announce --address 192.168.1.200")
	owner := s.Match(s.Until("node1", "nodectl service show w", "announced by node"), `announced by (node\d)`)
	s.Shell(owner, "nft 'table inet fw { chain c { type filter hook forward priority 0; policy drop; }; }'")
	s.Until(other[owner], "nodectl service show w", "announced by "+other[owner])
	s.Run(owner, "nft delete table inet fw")
	s.Until(owner, "nodectl service show w", "announced by "+owner)

	t.Log("the owner's DNS server leaves its address")
	owner = s.Match(s.Until("node1", "nodectl status", "DNS address"), `DNS address \S+ at (node\d)`)
	node := s.Lab.Node(int(owner[4] - '0'))
	path := filepath.Join(node.Dir, "Nodefile")
	text, err := os.ReadFile(path)
	text = append(text, "\n. {\n bind 10.96.0.10\n cluster cluster.local\n}\n"...)
	if err := errors.Join(err, os.WriteFile(path, text, 0o600), syscall.Kill(node.Proc.PID, syscall.SIGHUP)); err != nil {
		t.Fatal(err)
	}
	s.Until(owner, "sh -c 'nodectl status || true'", "cannot serve dns_address", `DNS address \S+ at `+other[owner])
	s.Until(scenario.Machine, "ip netns exec pc dig +short +timeout=1 +tries=1 @192.168.1.53 w.default.svc.cluster.local", `^10\.`)
}
