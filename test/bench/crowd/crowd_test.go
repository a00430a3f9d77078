// Package crowd measures many real daemons on one machine, beside as many agents of Serf.
package crowd

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	nodes   = flag.Int("nodes", 64, "how many start at once")
	encrypt = flag.Bool("encrypt", false, "with WireGuard")
	limit   = flag.Duration("limit", 5*time.Minute, "time after which the starts end, even if their interval is wider than ±5 %")
	windows = flag.Int("windows", 6, "how often the idle CPU is measured")
)

// An idle node's slowest timers repeat within the window.
const patience, settle, window = 10 * time.Minute, 20 * time.Second, 30 * time.Second

func TestMain(m *testing.M) { scenario.Main(m) }

// contender starts a cluster, and returns when it has converged.
type contender struct {
	name  string
	start func(*testing.T) *scenario.Scenario
}

func contenders(t *testing.T) []contender {
	if !*figures {
		needs.Target(t, "bench-crowd")
	}
	all := []contender{{"Serf", serf}}
	for _, build := range paired.Builds() {
		all = append(all, contender{build.Name, func(t *testing.T) *scenario.Scenario {
			s := scenario.Up(t, lab.Options{Nodes: *nodes, Timeout: patience, Encrypt: *encrypt, Binary: build.Program("nodectl")})
			t.Cleanup(func() { noFalseDeaths(s) })
			return s
		}})
	}
	return all
}

func noFalseDeaths(s *scenario.Scenario) {
	for i := 1; i <= *nodes; i++ {
		log, err := os.ReadFile(s.Lab.Node(i).Log())
		if n := strings.Count(string(log), `"node dead"`); err != nil || n > 0 {
			s.T().Errorf("node%d: %d false deaths, %v", i, n, err)
		}
	}
}

// TestFiguresOfStart measures the CPU that a node needs until its cluster has converged. The time until then tells
// little, because Serf's waits for its timers.
func TestFiguresOfStart(t *testing.T) {
	all := contenders(t)
	millis, err := paired.Run(len(all), *limit, func(i int) (each float64, err error) {
		started := t.Run("round", func(t *testing.T) {
			var cpu time.Duration
			cpu, err = paired.CPU(processes(all[i].start(t))...)
			each = 1000 * cpu.Seconds() / float64(*nodes)
		})
		if !started {
			return 0, errors.New("a round failed")
		}
		return each, err
	})
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range all {
		t.Logf("| %s, %d nodes | start: %.0f ms of CPU each | %s |", c.name, *nodes, paired.Median(millis[i]),
			paired.Of(millis[i], millis[0]))
	}
}

// processes returns those of all nodes.
func processes(s *scenario.Scenario) (pids []int) {
	for n := 1; n <= *nodes; n++ {
		for word := range strings.FieldsSeq(s.Run(scenario.Machine, "ip netns pids "+filepath.Base(s.Lab.Node(n).Netns))) {
			pid, err := strconv.Atoi(word)
			if err != nil {
				s.T().Fatal(err)
			}
			pids = append(pids, pid)
		}
	}
	return pids
}

// TestFiguresOfRest measures the CPU of an idle node. All clusters rest at the same time.
func TestFiguresOfRest(t *testing.T) {
	all := contenders(t)
	pids := make([][]int, len(all))
	for i, c := range slices.Backward(all) { // Serf starts well beside the others
		pids[i] = processes(c.start(t))
	}
	used := func() (seconds []float64) {
		for i := range all {
			cpu, err := paired.CPU(pids[i]...)
			if err != nil {
				t.Fatalf("a process of %s has ended: %v", all[i].name, err)
			}
			seconds = append(seconds, cpu.Seconds())
		}
		return seconds
	}
	time.Sleep(settle)
	percent := make([][]float64, len(all))
	for before := used(); len(percent[0]) < *windows; {
		time.Sleep(window)
		after := used()
		for i := range all {
			percent[i] = append(percent[i], 100*(after[i]-before[i])/window.Seconds()/float64(*nodes))
		}
		before = after
	}
	for i, c := range all {
		t.Logf("| %s, %d nodes | idle: %.2f %% of a core each | %s |", c.name, *nodes, paired.Median(percent[i]),
			paired.Of(percent[i], percent[0]))
	}
}

// serf starts an agent on each node of a lab without daemons, and waits until each has logged all members.
func serf(t *testing.T) *scenario.Scenario {
	needs.Program(t, "serf")
	s := scenario.Up(t, lab.Options{Nodes: *nodes, Idle: true})
	key := strings.TrimSpace(s.Run(scenario.Machine, "serf keygen"))
	var agents []*scenario.Process
	for i := 1; i <= *nodes; i++ {
		n := s.Lab.Node(i)
		agents = append(agents, s.Background(scenario.Machine, fmt.Sprintf("nsenter --net=%s serf agent -node %s -bind %s "+
			"-encrypt %s -retry-join %s -retry-interval 1s", n.Netns, n.Name, n.Addr, key, s.Lab.Node(1).Addr)))
	}
	for _, a := range agents {
		s.Eventually("an agent has all members", 3*time.Minute, func() error {
			if n := strings.Count(a.Output(), "EventMemberJoin"); n < *nodes {
				return fmt.Errorf("%d members:\n%s", n, a.Output())
			}
			return nil
		})
	}
	return s
}
