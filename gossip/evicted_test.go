package gossip

import (
	"net/netip"
	"runtime"
	"testing"
)

// The goroutine of an evicted connection writes to the log before it ends. While the log does
// not move, a flood must not leave one such goroutine behind for each of its connections.
func TestFloodWhileLogStalls(t *testing.T) {
	for name, port := range map[string]uint16{"sync port": DefaultSyncPort, "membership port": DefaultGossipPort} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			nodes := l.cluster(2)
			l.allAlive(nodes...)
			a := nodes[0]
			before := runtime.NumGoroutine()
			h := &halfOpen{t: t, to: netip.AddrPortFrom(a.addr, port), lab: l}
			defer h.close()

			a.log.mu.Lock()
			defer a.log.mu.Unlock()
			h.open(2000)
			eventually(t, "all connections are accepted", func() bool { return h.waiting() == 0 })
			if grown := runtime.NumGoroutine() - before; grown > 4*earlyConns {
				t.Errorf("the flood costs %d goroutines, want at most %d", grown, 4*earlyConns)
			}
		})
	}
}

// Evicted connections close their own room only, and only until one of them is done.
func TestGateCountsEvicted(t *testing.T) {
	peer := netip.MustParseAddr("192.0.2.1")
	flood := netip.MustParseAddr("198.51.100.1")
	g := newGate(earlyConns, func(a netip.Addr) bool { return a == peer })
	admit := func(a netip.Addr) *pass { return g.admit(&closeConn{}, a) }

	oldest := admit(flood)
	for i := 1; i < perSource+evictedConns; i++ {
		if admit(flood) == nil {
			t.Fatalf("connection %d is refused", i+1)
		}
	}
	if admit(flood) != nil {
		t.Errorf("admitted while %d evicted connections have not ended", evictedConns)
	}
	if admit(peer) == nil {
		t.Error("a flood of strangers keeps a known node out")
	}
	oldest.done()
	oldest.done()
	if admit(flood) == nil {
		t.Error("refused after an evicted connection has ended")
	}
	if admit(flood) != nil {
		t.Error("a pass that is done twice made room for two")
	}
}
