package gossip

import (
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// A large cluster may never dial an address again. If the last dial kept the probe away for good, the node there would
// count as dead whenever it is late.
func TestProbeAfterDial(t *testing.T) {
	refusal := func(code string) func(*herd, string) {
		return func(h *herd, addr string) { h.nodes[0].g.dialed(addr, &RefusedError{Code: code}) }
	}
	former := func(h *herd, addr string) { h.nodes[0].g.linked(state.NodeID("aaaaaaaaaaaaaaaaaaaaaaaaaa"), addr) }
	replacement := func(h *herd, addr string) { h.nodes[0].g.linked(h.nodes[2].id.ID, addr) }
	sameAddress := func(h *herd, addr string) {
		g := h.nodes[0].g
		g.mu.Lock()
		defer g.mu.Unlock()
		g.advertise = netip.MustParseAddrPort(addr).Addr()
	}
	for name, c := range map[string]struct {
		dial           func(h *herd, addr string)
		respondedSince bool
		listens        bool
	}{
		"it had not joined yet":           {dial: refusal(codeNone), listens: true},
		"it has another secret":           {dial: refusal(codeSecret)},
		"its secret was corrected":        {dial: refusal(codeSecret), respondedSince: true, listens: true},
		"another node took its address":   {dial: former},
		"it took a former node's address": {dial: former, respondedSince: true, listens: true},
		"this node has the same address":  {dial: sameAddress, respondedSince: true},
		"a live node has its address":     {dial: replacement, respondedSince: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := newHerd(t, herdOptions{nodes: 3, seed: 1})
				defer h.close()
				g, late := h.nodes[0].g, h.nodes[1].id.ID
				time.Sleep(10*time.Second + time.Microsecond) // virtual: all links are up, and no ping is due
				c.dial(h, g.syncAddr(late).String())
				if c.respondedSince {
					time.Sleep(time.Nanosecond)
					g.monitor.Ack(late, 1)
				}
				if got := g.probeKernel(t.Context(), late).Listens; got != c.listens {
					t.Errorf("its daemon listens: %t, want %t", got, c.listens)
				}
			})
		})
	}
}
