package net

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// workloads gives each node i the workload wi, and returns their addresses by i.
func workloads(s *scenario.Scenario) map[int]netip.Addr {
	nodes, err := s.Lab.Nodes()
	must(s.T(), err)
	addrs := map[int]netip.Addr{}
	for _, n := range nodes {
		w, err := s.Lab.Attach(s.T().Context(), n.Index, lab.WorkloadOptions{Name: fmt.Sprint("w", n.Index)})
		must(s.T(), err)
		addrs[n.Index] = w.Addr
	}
	return addrs
}

// ways returns the ways of all nodes that answer, by the names of both ends.
func ways(s *scenario.Scenario) map[[2]string]api.EncryptedWay {
	states, err := s.Lab.States(s.T().Context())
	must(s.T(), err)
	all := map[[2]string]api.EncryptedWay{}
	for _, n := range states {
		if n.Status == nil {
			continue
		}
		for _, p := range n.Status.Peers {
			if p.Encrypted != nil {
				all[[2]string{n.Node.Name, p.Name}] = *p.Encrypted
			}
		}
	}
	return all
}

// TestSitesOfTwenty: 20 nodes behind five routers, and a public one. All daemons start at once, behind routers with
// new addresses, so that no way is known.
func TestSitesOfTwenty(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	for _, kind := range []string{lab.SiteHome, lab.SiteRandom} {
		t.Run(kind, func(t *testing.T) {
			s := scenario.Up(t, lab.Options{Timeout: 5 * time.Minute, Sites: append([]lab.Site{{Kind: lab.SiteFirewall, Nodes: 1}},
				slices.Repeat([]lab.Site{{Kind: kind, Nodes: 4}}, 5)...)})
			addrs := workloads(s)
			nodes, err := s.Lab.Nodes()
			must(t, err)
			hidden := nodes[1:]
			for _, n := range nodes {
				must(t, s.Lab.Kill(t.Context(), n.Name, unix.SIGTERM))
			}
			for i := 2; i <= 6; i++ {
				_, err := s.Lab.Renumber(fmt.Sprint("site", i))
				must(t, err)
			}
			for _, n := range nodes {
				must(t, s.Lab.Start(t.Context(), n.Name))
			}
			started := time.Now()
			time.Sleep(10 * time.Second)

			found := ways(s)
			var pairs, direct int
			var carry atomic.Int32
			var wg sync.WaitGroup
			for i, a := range hidden {
				for _, b := range hidden[i+1:] {
					pairs++
					if found[[2]string{a.Name, b.Name}].Kind == api.WayDirect &&
						found[[2]string{b.Name, a.Name}].Kind == api.WayDirect {
						direct++
					}
				}
				wg.Go(func() {
					for _, b := range hidden[i+1:] {
						if _, err := s.Lab.Exec(t.Context(), fmt.Sprint("w", a.Index), "ping", "-c1", "-w3",
							addrs[b.Index].String()); err == nil {
							carry.Add(1)
						}
					}
				})
			}
			wg.Wait()
			t.Logf("| 20 nodes behind five routers of the kind %s, 10 s after the start | %d of %d pairs are direct | "+
				"%d carry traffic |", kind, direct, pairs, carry.Load())
			if kind == lab.SiteHome {
				awaitDirect(s, len(nodes))
				t.Logf("| … all are direct within | %.0f s |", time.Since(started).Seconds())
			}
		})
	}
}

// awaitDirect waits until each of the nodes has a direct path to all others.
func awaitDirect(s *scenario.Scenario, nodes int) {
	s.Eventually("all paths are direct", 3*time.Minute, func() error {
		missing := nodes * (nodes - 1)
		for _, path := range ways(s) {
			if path.Kind == api.WayDirect {
				missing--
			}
		}
		if missing > 0 {
			return fmt.Errorf("%d are not", missing)
		}
		return nil
	})
}

// TestSitesRecover: how long two workloads cannot reach each other after a fault.
func TestSitesRecover(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	// node1 and node2 relay. node3 reaches node4 directly, and node5 by a relay.
	s := scenario.Up(t, lab.Options{Sites: []lab.Site{{Kind: lab.SiteFirewall, Nodes: 2}, {Kind: lab.SiteHome, Nodes: 1},
		{Kind: lab.SiteHome, Nodes: 1}, {Kind: lab.SiteRandom, Nodes: 1}}})
	addrs := workloads(s)
	relay := func() string { return ways(s)[[2]string{"node3", "node5"}].Relay }
	renumber := func() { _, err := s.Lab.Renumber("site2"); must(t, err) }
	for _, c := range []struct {
		what  string
		to    int
		fault func()
	}{
		{"a relay loses its cable", 5, func() { must(t, s.Lab.Cut(relay(), "", false)) }},
		{"a router gets another address, direct way", 4, renumber},
		{"a router gets another address, relayed way", 5, renumber},
	} {
		var took []time.Duration
		ping := "ping -c 1 -i 0.1 -w 60 " + addrs[c.to].String()
		for i := range 5 {
			s.Eventually("the cluster has recovered", 3*time.Minute, func() error {
				w := ways(s)
				if w[[2]string{"node3", "node4"}].Kind != api.WayDirect || w[[2]string{"node3", "node5"}].Relay == "" {
					return fmt.Errorf("its ways are %v", w)
				}
				return s.Lab.WaitConverged(t.Context())
			})
			s.Until("w3", ping)
			time.Sleep(3*time.Second + time.Duration(i)*700*time.Millisecond) // each at another point between two probes
			c.fault()
			begin := time.Now()
			s.Until("w3", ping)
			took = append(took, time.Since(begin).Round(100*time.Millisecond))
			must(t, s.Lab.Heal("", ""))
		}
		slices.Sort(took)
		t.Logf("| %s: traffic is back after | %s | at most %s |", c.what, took[len(took)/2], took[len(took)-1])
	}
}
