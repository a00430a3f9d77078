// Package bulk measures the CPU time of paths that handle many items at once: a packet capture, a zone transfer and a
// search of the query log. `make bench-bulk` runs it as root.
package bulk

import (
	"flag"
	"fmt"
	"strconv"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	limit   = flag.Duration("limit", 30*time.Second, "after which a comparison starts no further round")
)

func TestMain(m *testing.M) { scenario.Main(m) }

// up starts one node with some server blocks.
func up(t *testing.T, servers string) *scenario.Scenario {
	if !*figures {
		needs.Target(t, "bench-bulk")
	}
	return scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16\n" + servers})
}

// start runs a command on the node, and returns its process ID too.
func start(s *scenario.Scenario, command string) (*scenario.Process, int) {
	p := s.Start("node1", "sh -c 'echo pid $$; exec "+command+"'")
	var pid int
	s.Eventually("it has started", time.Minute, func() error {
		_, err := fmt.Sscanf(p.Output(), "pid %d\n", &pid)
		return err
	})
	return p, pid
}

// cost returns the CPU time that some processes use while work runs.
func cost(t *testing.T, work func(), pids ...int) time.Duration {
	before, err := paired.CPU(pids...)
	must(t, err)
	work()
	after, err := paired.CPU(pids...)
	must(t, err)
	return after - before
}

// compare measures nodenet, which is contender 0, in turns with a peer, and prints a row of the table.
func compare(t *testing.T, what, peer string, unit time.Duration, measure func(contender int) time.Duration) {
	values, err := paired.Run(2, *limit, func(i int) (float64, error) {
		return float64(measure(i)) / float64(unit), nil
	})
	must(t, err)
	median := func(i int) string {
		return strconv.FormatFloat(paired.Median(values[i]), 'f', 2, 64) + unit.String()[1:]
	}
	fmt.Printf("| %s | %s | %s: %s | %s |\n", what, median(0), peer, median(1), paired.Of(values[0], values[1]))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
