// Package crowd measures many real daemons on one machine, beside as many agents of Serf.
package crowd

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	nodes   = flag.Int("nodes", 64, "how many start at once")
)

const limit, settle, window = 10 * time.Minute, 30 * time.Second, 30 * time.Second

func TestMain(m *testing.M) { scenario.Main(m) }

// TestFigures measures the time from an empty machine to a converged cluster, and then an idle node's CPU.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-crowd")
	}
	for name, start := range map[string]func(*testing.T) *scenario.Scenario{
		"serf": serf,
		"plain": func(t *testing.T) *scenario.Scenario {
			return scenario.Up(t, lab.Options{Nodes: *nodes, Timeout: limit})
		},
		"encrypted": func(t *testing.T) *scenario.Scenario {
			return scenario.Up(t, lab.Options{Nodes: *nodes, Timeout: limit, Encrypt: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			began := time.Now()
			s := start(t)
			took := time.Since(began)
			var pids []string
			for i := 1; i <= *nodes; i++ {
				pids = append(pids, strings.Fields(s.Run(scenario.Machine, "ip netns pids "+filepath.Base(s.Lab.Node(i).Netns)))...)
			}
			time.Sleep(settle)
			before := cpu(pids)
			time.Sleep(window)
			idle, deaths := 100*(cpu(pids)-before).Seconds()/window.Seconds()/float64(*nodes), 0
			for i := 1; i <= *nodes; i++ {
				log, _ := os.ReadFile(s.Lab.Node(i).Log()) // Serf has none
				deaths += strings.Count(string(log), `"node dead"`)
			}
			t.Logf("| %s, %d nodes | converged after %.1f s | idle: %.2f %% of a core each |", name, *nodes, took.Seconds(), idle)
			if deaths > 0 {
				t.Errorf("%d false deaths", deaths)
			}
		})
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

// cpu sums the run time of all threads of some processes.
func cpu(pids []string) (sum time.Duration) {
	for _, pid := range pids {
		files, _ := filepath.Glob("/proc/" + pid + "/task/*/schedstat")
		for _, file := range files {
			b, _ := os.ReadFile(file) // the thread may have ended
			first, _, _ := strings.Cut(string(b), " ")
			ns, _ := strconv.ParseInt(first, 10, 64)
			sum += time.Duration(ns)
		}
	}
	return sum
}
