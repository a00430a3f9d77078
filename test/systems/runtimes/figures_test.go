package runtimes

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var figures = flag.Bool("figures", false, "measure")

// TestFigures: how long `docker run` takes with nodenet's driver and with Docker's own
// bridge. They take turns, so that what else the machine does concerns both.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-cni")
	}
	const runs = 40
	s := scenario.Up(t, lab.Options{Nodes: 1})
	m := withDocker(s, 1, older)
	networks, times := []string{"pods", "bridge"}, map[string][]time.Duration{}
	for range runs {
		for _, network := range networks {
			begin := time.Now()
			m.run("docker run --rm --network " + network + " bb true")
			times[network] = append(times[network], time.Since(begin))
		}
		slices.Reverse(networks)
	}
	median := func(network string) time.Duration { return slices.Sorted(slices.Values(times[network]))[runs/2] }
	ours, theirs := median("pods"), median("bridge")
	ratio := float64(ours) / float64(theirs)
	t.Logf("| %-36s | %7d ms | %7d ms | %.2f × |", "docker run, median", ours.Milliseconds(), theirs.Milliseconds(), ratio)
}

// TestFiguresAdopt: how long it takes until the containers of three servers are on a network
// of the cluster. None of them is started again.
func TestFiguresAdopt(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-cni")
	}
	const containers = 30
	s := scenario.Up(t, lab.Options{Nodes: 3})
	machines := []*machine{withDocker(s, 1, older), withDocker(s, 2, older), withDocker(s, 3, older)}
	processes := func(m *machine) string {
		return m.run("docker inspect -f '{{.Name}} {{.State.Pid}}' $(docker ps -q) | sort")
	}
	each := func(do func(i int, m *machine)) {
		var wg sync.WaitGroup
		for i, m := range machines {
			wg.Go(func() { do(i, m) })
		}
		wg.Wait()
	}
	before := make([]string, len(machines))
	each(func(i int, m *machine) {
		m.run(fmt.Sprintf("for i in $(seq %d); do %s$(hostname)-%d-$i bb sleep 10000; done", containers, run, i))
		before[i] = processes(m)
	})
	begin := time.Now()
	each(func(i int, m *machine) {
		out := s.Run(m.node, "nodectl runtime adopt")
		if n := strings.Count(out, " connected\n"); n != containers {
			t.Errorf("%s: %d containers are connected, want %d:\n%s", m.node, n, containers, out)
		}
	})
	took := time.Since(begin)
	t.Logf("| %-36s | %7.1f s  |", fmt.Sprintf("adopt, 3 × %d containers", containers), took.Seconds())
	each(func(i int, m *machine) {
		if now := processes(m); now != before[i] {
			t.Errorf("%s: processes before\n%s, now\n%s", m.node, before[i], now)
		}
		m.run("docker rm -f $(docker ps -q)")
	})
}
