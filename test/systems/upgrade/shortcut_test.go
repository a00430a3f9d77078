package upgrade

import (
	"path/filepath"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/shortcut"
)

// TestSystemShortcutBesideLastRelease: an encrypted connection skips VXLAN only while both nodes are upgraded, and
// outlives each step.
func TestSystemShortcutBesideLastRelease(t *testing.T) {
	c := &cluster{Scenario: scenario.New(t), program: filepath.Join(t.TempDir(), "nodectl")}
	c.old = release{commit: "00af7457"}.built(t, "nodectl")
	c.install(c.old)
	c.Run(scenario.Machine, c.program+" lab up --name demo --nodes 2 --encrypt --timeout 3m")
	var err error
	c.Lab, err = lab.Open(lab.DefaultRoot, "demo")
	must(t, err)
	c.CountSlowPath("node1")
	client := c.Workload(1, "client", "")
	server := c.Workload(2, "server", "")
	server.Echo(7)
	conn := client.Chat(0, server.Addr+":7")
	restart := func(node, program string) {
		c.install(program)
		c.stop(node)
		c.start(node)
		c.install(today)
	}
	mixed := func() {
		c.untilStatus("node1", "nodectl", "2 alive", `^versions +warn .*upgrade node2 for .*without VXLAN`,
			`^encryption +ok`)
		c.Takes(conn, "node1", scenario.PastTunnel, false)
		c.Gone("node1", "sh status", `^shortcut .*node2`)
	}

	restart("node1", today)
	mixed()
	restart("node2", today)
	c.Takes(conn, "node1", scenario.PastTunnel, true)
	shortcut.Sees(c.Scenario, "node2", "nw-cluster", "src host "+client.Addr)
	restart("node2", c.old)
	mixed()
	restart("node2", today)
	c.Takes(conn, "node1", scenario.PastTunnel, true)
}
