// Package fastpath tests that connections behave the same while they take the flow cache, with and without
// fast_tunnel. Each case first shows that its connection is cached.
package fastpath

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

const (
	patience = time.Minute

	nodefile = `network pods 10.244.0.0/16 fd00:10:244::/112
services 10.96.0.0/12 fd00:10:96::/108 {
    dns 10.96.0.10
}
`
	addEcho = "nodectl service add echo --vip 10.96.0.30 --vip fd00:10:96::1e --port echo=80:7 --port sink=9 " +
		"--port range=6000-6010"
	vip4 = "10.96.0.30:80"
	vip6 = "[fd00:10:96::1e]:80"

	// A stateful firewall, as most hosts have.
	firewall = "nft 'table inet other { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }'"
)

var nodes = []string{"node1", "node2"}

// cluster has a service whose backend is on node1, and a client on node2.
type cluster struct {
	*scenario.Scenario
	t              *testing.T
	server, client *scenario.Workload
	fastTunnel     bool
}

// check is a case. It leaves the cluster as it was.
type check struct {
	name string
	run  func(*cluster)
}

// runChecks runs cases in one cluster, because the cache takes seconds to start.
func runChecks(t *testing.T, fastTunnel bool, checks []check) {
	c := &cluster{Scenario: scenario.Up(t, lab.Options{Nodes: 2, Nodefile: nodefile}), t: t, fastTunnel: fastTunnel}
	for i, node := range nodes {
		if fastTunnel {
			c.AddNodeSetting(i+1, "fast_tunnel")
		}
		c.Run(node, firewall)
	}
	c.CountSlowPath(nodes...)
	c.server = c.Workload(1, "server", "--label app=echo")
	c.client = c.Workload(2, "client", "--label app=client")
	c.server.Echo(7)
	c.restoreService()
	for _, check := range checks {
		t.Log(check.name)
		check.run(c)
	}
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// change runs a command on node1, and waits until both nodes have applied it.
func (c *cluster) change(cmdline string) {
	c.t.Helper()
	c.Shell("node1", cmdline)
	c.Run("node1", "nodectl wait --converged")
	for i := range nodes {
		c.Applied(i + 1)
	}
}

func (c *cluster) restoreService() {
	c.t.Helper()
	c.change(addEcho + " --select app=echo")
}

// cached returns a connection of the client that takes the fast path.
func (c *cluster) cached(to string) *scenario.Chatter {
	c.t.Helper()
	conn := c.client.Chat(0, to)
	c.isFast(conn)
	return conn
}

func (c *cluster) isFast(conn *scenario.Chatter) {
	c.t.Helper()
	for _, node := range nodes {
		c.Takes(conn, node, scenario.PastRules, true)
		if c.fastTunnel {
			c.Takes(conn, node, scenario.PastTunnel, true)
		}
	}
}

// goesOn waits for more round trips.
func (c *cluster) goesOn(conn *scenario.Chatter, trips int) {
	c.t.Helper()
	want := conn.Trips() + trips
	c.Eventually("the connection goes on", patience, func() error {
		c.must(conn.Err())
		if conn.Trips() < want {
			return fmt.Errorf("%d round trips are missing", want-conn.Trips())
		}
		return nil
	})
}

// isReset reads from a connection until its peer or a node resets it.
func (c *cluster) isReset(conn net.Conn) {
	c.t.Helper()
	c.must(conn.SetReadDeadline(time.Now().Add(patience)))
	buffer := make([]byte, 1<<20)
	var err error
	for err == nil {
		_, err = conn.Read(buffer)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatal("the connection is not reset")
	}
}

// number returns the first group of a pattern in some output.
func (c *cluster) number(out, pattern string) int {
	c.t.Helper()
	n, err := strconv.ParseFloat(c.Match(out, pattern), 64)
	c.must(err)
	return int(n)
}
