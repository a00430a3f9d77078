package gossip

import (
	"bytes"
	"flag"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

var restartNodes = flag.Int("restart.nodes", 50, "nodes of TestPowerCut")

// A simulated node is charged this CPU time for its input. The test prints the sum beside the measured CPU time.
const (
	costMessage   = 300 * time.Microsecond
	costByte      = 500 * time.Nanosecond
	costHandshake = 5 * time.Millisecond
)

// simCPU is a node's one processor: input waits until all earlier input is paid for. Timers are not delayed, so a
// node does not notice that it is late. A nil one is infinitely fast.
type simCPU struct {
	mu    sync.Mutex
	free  time.Time
	spent time.Duration
}

// charge queues work, and returns the time until it is done.
func (c *simCPU) charge(d time.Duration) time.Duration {
	if c == nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	wait := max(time.Until(c.free), 0) + d
	c.free, c.spent = time.Now().Add(wait), c.spent+d
	return wait
}

func (c *simCPU) receive(bytes int) time.Duration {
	return c.charge(costMessage + time.Duration(bytes)*costByte)
}

// deathCounter is a log that counts deaths and withdrawals.
type deathCounter struct{ atomic.Int64 }

func (c *deathCounter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(`"node dead"`)) || bytes.Contains(line, []byte(`"node withdrawn`)) {
		c.Add(1)
	}
	return len(line), nil
}

func (h *herd) allAlive() bool {
	return !slices.ContainsFunc(h.nodes, func(n *herdNode) bool {
		live := n.g.monitor.Table()
		return slices.ContainsFunc(h.nodes, func(o *herdNode) bool { return live[o.id.ID].State != state.Alive })
	})
}

// await returns the virtual time until a condition holds.
func (h *herd) await(what string, done func() bool) time.Duration {
	began := time.Now()
	for ; !done(); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > 3*time.Minute {
			h.t.Fatalf("timed out waiting until %s", what)
		}
	}
	return time.Since(began)
}

// All nodes start within a second and write a record, with real memberlist, 5 % loss and CPU time charged to each.
func TestPowerCut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var deaths deathCounter
		cpu := cpuTime()
		h := newHerd(t, herdOptions{nodes: *restartNodes, seed: 1, membership: true, charged: true,
			edit: func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&deaths, nil)) }})
		defer h.close()
		h.lossy(0.05)
		for _, n := range h.nodes {
			h.endpoint(n)
		}
		began := time.Now()
		took := h.await("all nodes are alive and equal", func() bool {
			if d := time.Since(began); d > 0 && d%(2*time.Second) == 0 {
				t.Logf("after %s: %d deaths, %.0f MiB", d, deaths.Load(), used())
			}
			return h.allAlive() && h.equal()
		})
		var charged time.Duration
		for _, n := range h.nodes {
			n.host.cpu.mu.Lock()
			charged += n.host.cpu.spent
			n.host.cpu.mu.Unlock()
		}
		size := time.Duration(len(h.nodes))
		t.Logf("| %d nodes converge after %s | CPU of each: %s charged, %s used |", len(h.nodes), took, charged/size, (cpuTime()-cpu)/size)
		time.Sleep(max(defaultTimings.grace-took, 0) + 10*time.Second) // virtual
		if n := deaths.Load(); n > 0 {
			t.Errorf("%d false deaths and withdrawals", n)
		}
	})
}

func quietHerd(t *testing.T, nodes int) *herd {
	h := newHerd(t, herdOptions{nodes: nodes, seed: 1, membership: true})
	t.Cleanup(h.close)
	h.lossy(0)
	h.await("all nodes are alive", h.allAlive)
	time.Sleep(time.Minute) // virtual
	return h
}

// Patience with slow nodes must not delay failover. The times are virtual.
func TestRealDeathIsNoticedQuickly(t *testing.T) {
	for nodes, limit := range map[int]time.Duration{3: 8 * time.Second, 30: 20 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			h := quietHerd(t, nodes)
			h.nodes[0].host.kill(false)
			took := h.await("the dead node is withdrawn", func() bool {
				return !slices.ContainsFunc(h.nodes[1:], func(n *herdNode) bool { return n.g.monitor.Table()[h.nodes[0].id.ID].Serving })
			})
			if t.Logf("| %d nodes withdraw a dead one after %s |", nodes, took); took > limit {
				t.Errorf("want at most %s", limit)
			}
		})
	}
}

// memberlist gives up one peer after another, so a node that is cut off never loses half of them at once.
func TestIsolatedNodeWithdrawsNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := quietHerd(t, 40)
		alone := h.nodes[0]
		alone.host.pause(true)
		time.Sleep(time.Minute) // virtual
		for id, l := range alone.g.monitor.Table() {
			if !l.Serving {
				t.Errorf("%s is withdrawn", id.Short())
			}
		}
		alone.host.pause(false)
		h.await("the cluster has healed", func() bool { return h.allAlive() && !alone.g.Frozen() })
	})
}

// Links come and go in a large cluster. A new revision for each would wake every part of the daemon.
func TestIdleClusterKeepsItsRevision(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := quietHerd(t, 20).nodes[0].store
		before := store.Snapshot().Rev()
		time.Sleep(3 * time.Minute) // virtual
		if n := store.Snapshot().Rev() - before; n > 0 {
			t.Errorf("%d new revisions", n)
		}
	})
}
