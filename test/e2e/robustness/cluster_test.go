package robustness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// patience bounds each wait. A run that passes does not use it up.
var patience = time.Minute

// setup is the kind of cluster that a seed stands for.
type setup struct {
	size                              int
	dualStack, brNetfilter, encrypted bool
	release                           string // that the last node runs; "": this build
}

func setupOf(t *testing.T, seed uint64) setup {
	s := setup{size: 3 + int(seed%3), dualStack: seed&1 != 0, brNetfilter: seed&2 != 0, encrypted: seed&4 != 0}
	if seed%5 == 0 {
		s.release = lastRelease(t)
	}
	return s
}

func lastRelease(t *testing.T) string {
	list, err := os.ReadFile("../../releases")
	if err != nil {
		t.Fatal(err)
	}
	words := strings.Fields(string(list))
	return words[len(words)-3]
}

const nodefile = `network pods 10.244.0.0/16 %s {
    masquerade
    dhcp
}
services 10.96.0.0/12 %s {
    dns 10.96.0.10
}
.:53 {
    cluster cluster.local
    pprof 127.0.0.1:6053
    %s
}
`

// cluster is the lab of one seed, with its model and its history. Nodes are numbered from 1.
type cluster struct {
	*scenario.Scenario
	setup
	model
	t          *testing.T
	seed       uint64
	generators []generator
	nodes      []int
	disks      map[int]string // the state directories
	former     []string       // the IDs of replaced nodes
	assigned   []netip.Addr   // to any workload so far
	step       int
	serial     int                  // for the names of workloads
	rounds     int                  // see the flag
	contested  map[object]bool      // see noteContests
	expected   map[string]time.Time // until when a fault explains a warning, by code

	mu        sync.Mutex // for writing the following, and for reading them beside the test's goroutine
	workloads []*workload
	history   []entry
	breach    error // the first denied packet that arrived

	deniedPaused atomic.Bool // see awaitCache
}

func nodeName(node int) string { return fmt.Sprintf("node%d", node) }

func newCluster(t *testing.T, seed uint64) *cluster {
	c := &cluster{Scenario: scenario.New(t), setup: setupOf(t, seed), t: t, seed: seed, disks: map[int]string{},
		contested: map[object]bool{}, expected: map[string]time.Time{}}
	needs.Program(t, "udhcpc")
	directives := "cluster_upstreams\n    blocklist"
	o := lab.Options{Nodes: c.size, Encrypt: c.encrypted, Nodefile: fmt.Sprintf(nodefile, "", "", directives)}
	if c.dualStack {
		o.Nodefile = fmt.Sprintf(nodefile, "fd00:10:244::/112", "fd00:10:96::/108", directives)
	}
	if c.release != "" {
		o.Binary = c.mixedProgram()
	}
	c.Up(o)
	c.must(os.WriteFile(filepath.Join(c.Dir(), "lease"), []byte(scenario.LeaseScript), 0o755))
	for node := 1; node <= c.size; node++ {
		c.nodes = append(c.nodes, node)
	}
	for _, node := range c.nodes {
		c.setBrNetfilter(node)
		if node == 1 && !c.encrypted {
			c.AddNodeSetting(node, "fast_tunnel")
		}
		c.disks[node] = c.OwnDisk(node)
		c.converge() // a node on a copied disk needs a peer that is in sync
	}
	c.eventually(patience, func() (err error) { c.agreed, err = c.observe(1); return err })
	return c
}

func (c *cluster) setBrNetfilter(node int) {
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		needs.Kernel(c.t, "br_netfilter")
	}
	on := 0
	if c.brNetfilter {
		on = 1
	}
	c.Run(nodeName(node),
		fmt.Sprintf("sysctl net.bridge.bridge-nf-call-iptables=%d net.bridge.bridge-nf-call-ip6tables=%[1]d", on))
}

// mixedProgram returns a nodectl that is the release on the last node.
func (c *cluster) mixedProgram() string {
	release, err := filepath.Abs("../../../bin/releases/" + c.release)
	c.must(err)
	needs.System(c.t, release)
	path := filepath.Join(c.Dir(), "mixed")
	c.must(os.WriteFile(path, fmt.Appendf(nil, `#!/bin/sh
[ "$NODENET_INDEX" != %d ] || exec '%s/nodectl' "$@"
exec '%s' "$@"
`, c.size, release, strings.TrimSpace(c.Shell(scenario.Machine, "command -v nodectl"))), 0o755))
	return path
}

// run runs a command on a node and returns its standard output. Any goroutine may call it.
func (c *cluster) run(node int, limit time.Duration, cmdline, stdin string) (string, error) {
	view, err := c.Lab.View(nodeName(node))
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	argv := strings.Fields(cmdline)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var stdout, stderr strings.Builder
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = c.Dir(), strings.NewReader(stdin), &stdout, &stderr
	cmd.WaitDelay = patience
	if err = view.Start(cmd); err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return stdout.String(), err
}

// query decodes the output of a command that reads. Some exit with 1 when they show a problem.
func (c *cluster) query(node int, command string, result any) error {
	out, err := c.run(node, patience, "nodectl "+command+" -o json", "")
	if bad := json.Unmarshal([]byte(out), result); bad != nil {
		return fmt.Errorf("node%d: %s: %w", node, command, errors.Join(err, bad))
	}
	return nil
}

// eventually fails the test unless check succeeds within a limit.
func (c *cluster) eventually(limit time.Duration, check func() error) {
	c.t.Helper()
	for begin := time.Now(); ; time.Sleep(100*time.Millisecond + time.Since(begin)/10) {
		late := time.Since(begin) > limit
		if err := check(); err == nil || late {
			c.must(err)
			return
		}
	}
}

// sees returns nil if a node is synced and connected to all others but down, which it takes for dead. 0: none is down.
func (c *cluster) sees(node, down int) error {
	var status api.Status
	if err := c.query(node, "status", &status); err != nil {
		return err
	}
	live := map[string]bool{}
	for _, p := range status.Peers {
		if p.Name == nodeName(down) && (p.State == "alive" || p.State == "suspect") {
			return fmt.Errorf("node%d sees %s as %s", node, p.Name, p.State)
		}
		live[p.Name] = live[p.Name] || p.State == "alive" && p.Connected
	}
	for _, peer := range c.nodes {
		if peer != node && peer != down && (!status.Synced || !live[nodeName(peer)]) {
			return fmt.Errorf("node%d is not in sync with node%d", node, peer)
		}
	}
	return nil
}

// converge waits until each node has the records of all others.
func (c *cluster) converge() {
	c.t.Helper()
	for _, node := range c.nodes {
		c.eventually(patience, func() error {
			if err := c.sees(node, 0); err != nil {
				return err
			}
			_, err := c.run(node, patience, "nodectl wait --converged", "")
			return err
		})
	}
}
