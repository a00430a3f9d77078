package upgrade

import (
	"fmt"
	"path/filepath"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemUpgradeEncryptsPublicPath: the last node's upgrade begins a trial. Traffic goes on while that fails.
func TestSystemUpgradeEncryptsPublicPath(t *testing.T) {
	c := &cluster{Scenario: scenario.New(t), program: filepath.Join(t.TempDir(), "nodectl")}
	c.old = release{commit: "00af7457"}.built(t, "nodectl")
	c.install(c.old)
	c.Run(scenario.Machine, c.program+" lab up --name demo --nodes 2 --timeout 3m")
	var err error
	c.Lab, err = lab.Open(lab.DefaultRoot, "demo")
	must(t, err)
	for i := 1; i <= 2; i++ {
		c.Run(fmt.Sprint("node", i), fmt.Sprintf("ip address add 198.51.100.%d/24 dev eth0", i))
		c.AddNodeSetting(i, fmt.Sprintf(`advertise 192.168.1.1%d\nunderlay 198.51.100.%[1]d`, i))
	}
	c.Run(scenario.Machine, c.program+" lab --name demo workload add node1 client")
	c.Run(scenario.Machine, c.program+" lab --name demo workload add node2 web --serve 80")
	const request = "curl -sS -m 5 http://web/"
	c.Until("client", request, "^web saw")
	c.Shell("node2", `nft 'table inet fw { chain incoming { type filter hook input priority 0; policy drop;
		iifname { lo, eth0, nn-pods, nv-pods } accept; }; }'`)
	routes := c.Background("node2", "ip monitor route")

	c.install(today)
	c.stop("node1")
	c.start("node1")
	c.untilStatus("node1", "nodectl", "2 alive", "^unencrypted +warn ")
	c.Want(c.Run("node1", "nodectl encryption status"), "^encryption is off$")
	c.stop("node2")
	c.start("node2")
	c.Until("node1", "nodectl encryption status", "phase trial")
	c.Want(c.Run("client", request), "^web saw")
	c.Want(c.Fail("node1", "nodectl encryption on"), "the trial failed")
	c.stop("node1")
	c.start("node1")
	c.untilStatus("node1", "nodectl", "2 alive", "^unencrypted +FAIL", "encryption is not on", "iifname nw-cluster accept")
	c.Want(c.Run("client", request), "^web saw")
	c.Reject(routes.Output(), `^(Deleted|unreachable) 10\.244\.`)

	c.Run("node2", "nft delete table inet fw")
	c.Run("node1", "nodectl encryption on")
	c.Until("client", request, "^web saw")
	c.Gone("node1", "sh status", "^unencrypted")
}
