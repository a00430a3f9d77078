// Package overload runs real daemons that are short of CPU.
package overload

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

func node(i int) string { return fmt.Sprintf("node%d", i) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// get makes one HTTP request on a new connection, from the calling thread's network namespace.
func get(addr string) error {
	c, err := net.DialTimeout("tcp", addr, 3*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err := io.WriteString(c, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return err
	}
	if b, err := io.ReadAll(c); err != nil || !strings.Contains(string(b), " 200 ") {
		return fmt.Errorf("response %q of %s: %v", b, addr, err)
	}
	return nil
}

// traffic sends requests from each namespace to its addresses until stop is called. Once an address has responded,
// every failure fails the test.
func traffic(s *scenario.Scenario, targets map[string][]string) (stop func()) {
	t := s.T()
	for ns, addrs := range targets {
		for _, addr := range addrs {
			s.Eventually(ns+" reaches "+addr, time.Minute, func() error { return netns.In(ns, func() error { return get(addr) }) })
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var sent, failed atomic.Int64
	for ns, addrs := range targets {
		clients.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				sent.Add(1)
				err := netns.In(ns, func() error { return get(addrs[i%len(addrs)]) })
				if err != nil && failed.Add(1) <= 10 {
					t.Errorf("%s, from %s: %v", time.Now().Format(time.TimeOnly), ns, err)
				}
				time.Sleep(50 * time.Millisecond) // the rate of requests
			}
		})
	}
	stop = sync.OnceFunc(func() {
		cancel()
		clients.Wait()
		t.Logf("%d of %d requests failed", failed.Load(), sent.Load())
	})
	t.Cleanup(stop)
	return stop
}

// serve gives a node the only backend of a service, and returns the service's address.
func serve(s *scenario.Scenario, i int) string {
	name := fmt.Sprintf("w%d", i)
	s.Workload(i, name, "--label app="+name).Serve(80)
	out := s.Run(node(i), fmt.Sprintf("nodectl service add s%d --port 80 --check http --select app=%s --node-port %d",
		i, name, 30080+i))
	return s.Match(out, `(10\.\d+\.\d+\.\d+)`) + ":80"
}

// noDeaths fails the test if any daemon took a peer for dead, or withdrew it.
func noDeaths(s *scenario.Scenario) {
	nodes, err := s.Lab.Nodes()
	must(s.T(), err)
	for _, n := range nodes {
		log, err := os.ReadFile(n.Log())
		must(s.T(), err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, `"node dead"`) || strings.Contains(line, `"node withdrawn`) {
				s.T().Errorf("%s: %s", n.Name, line)
			}
		}
	}
}

// Five nodes under traffic: each daemon in turn is frozen, while the next two are throttled. The durations are the
// fault, and outlast the time after which a dead node is withdrawn.
func TestSystemStarved(t *testing.T) {
	const nodes = 5
	for name, c := range map[string]struct {
		encrypt bool
		freezes []time.Duration
	}{
		"plain":     {freezes: []time.Duration{20 * time.Second, 9 * time.Second, 4 * time.Second, 9 * time.Second, 9 * time.Second}},
		"encrypted": {encrypt: true, freezes: []time.Duration{12 * time.Second, 12 * time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario.Up(t, lab.Options{Nodes: nodes, Encrypt: c.encrypt})
			outside, err := s.Lab.View("outside")
			must(t, err)
			targets := map[string][]string{}
			for i := 1; i <= nodes; i++ {
				vip := serve(s, i)
				for from := 1; from <= nodes; from++ {
					ns := fmt.Sprintf("/run/netns/w%d", from)
					targets[ns] = append(targets[ns], vip)
					targets[outside.Netns] = append(targets[outside.Netns], fmt.Sprintf("%s:%d", s.Lab.Node(from).Addr, 30080+i))
				}
			}
			for i := 1; i <= nodes && c.encrypt; i++ { // a relayed path passes the daemons
				s.Until(node(i), "nodectl status", "4 direct")
			}
			stop := traffic(s, targets)
			pid := func(i int) int { return s.Lab.Node(i%nodes + 1).Proc.PID }
			for i, d := range c.freezes {
				must(t, unix.Kill(pid(i), unix.SIGSTOP))
				second, third := scenario.Throttle(pid(i+1)), scenario.Throttle(pid(i+2))
				time.Sleep(d)
				second()
				third()
				if i == 0 {
					s.Until(node(nodes), "nodectl status", `^node1 +suspect `, "no response from the daemon on node1")
				}
				must(t, unix.Kill(pid(i), unix.SIGCONT))
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			must(t, s.Lab.WaitConverged(ctx))
			stop()
			noDeaths(s)
			s.Workload(1, "new", "")
			for i := 1; i <= nodes; i++ {
				s.Until(scenario.Machine, fmt.Sprintf("ip netns exec w%d getent hosts new", i), `^10\.244\.`)
			}
		})
	}
}

// A crashed daemon's node keeps the services that have no other backend, until its kernel is silent too.
func TestSystemLastResort(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3})
	vip := serve(s, 2)
	s.Workload(1, "client", "")
	stop := traffic(s, map[string][]string{"/run/netns/client": {vip}})
	must(t, s.Lab.Kill(t.Context(), "node2", unix.SIGKILL))
	s.Until("node1", "nodectl peers", `^node2 +dead .*its daemon is down`)
	s.Applied(1)
	must(t, netns.In("/run/netns/client", func() error { return get(vip) }))
	stop()
	must(t, s.Lab.Cut("node2", "", false))
	s.Until("node1", "nodectl status", `^s2\b.* 0/1`)
}

// The daemons need more CPU than the machine has while they start.
func TestSystemCrowd(t *testing.T) {
	const nodes = 64
	s := scenario.Up(t, lab.Options{Nodes: nodes})
	serve(s, 1)
	s.Workload(nodes, "client", "")
	s.Until(scenario.Machine, "ip netns exec client curl -sS -m 3 http://s1/", "w1")
	noDeaths(s)
}
