package gossip

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// A large cluster changes its links all the time. A link that was closed for that is no fault: the prober would
// connect again to look at it, and `nodectl explain` would warn.
func TestPrunedLinkIsNoError(t *testing.T) {
	simulate(t, 12, 2*maxMesh, func(s *sim) {
		s.settle()
		time.Sleep(time.Minute) // virtual
		for _, n := range s.nodes {
			for _, p := range n.g.Peers() {
				if p.LastError == io.EOF.Error() {
					s.violated("%s has an error for %s: %s", n.name, p.Name, p.LastError)
				}
			}
		}
	})
}

// meshedHerd starts nodes and waits for their links. It must be called in a bubble.
func meshedHerd(t *testing.T, nodes int, edit func(*Options)) *herd {
	h := newHerd(t, herdOptions{nodes: nodes, seed: 1, edit: edit})
	t.Cleanup(h.close)
	if !h.meshed(time.Minute) {
		t.Fatal("the nodes do not connect")
	}
	return h
}

// watchLinks returns the fewest links that a node has within a minute, and the most that all nodes make in a second.
func (h *herd) watchLinks() (fewest, most int) {
	fewest = len(h.nodes)
	for range 1200 {
		time.Sleep(50 * time.Millisecond) // virtual
		made := 0
		for _, n := range h.nodes {
			links := n.g.someLinks()
			fewest = min(fewest, len(links))
			for _, l := range links {
				if l.outbound && time.Since(l.opened) < time.Second {
					made++
				}
			}
		}
		most = max(most, made)
	}
	return fewest, most
}

// Nodes that start together ask each other much, and have too many links afterwards. If all closed them at the same
// moment, some would be left with none, and the handshakes for new ones would delay changes.
func TestSpareLinksGoGradually(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log logBuf
		h := meshedHerd(t, 30, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		var dials sync.WaitGroup
		for i, n := range h.nodes {
			dials.Go(func() {
				for k := range len(h.nodes) / 2 {
					n.g.reach(t.Context(), h.nodes[(i+k+1)%len(h.nodes)].id.ID)
				}
			})
		}
		if dials.Wait(); h.degree() < 3*maxMesh {
			t.Fatalf("%.1f links for each node are too few to begin with", h.degree())
		}
		time.Sleep(time.Second) // virtual, until those links are no longer new
		fewest, most := h.watchLinks()
		if fewest < maxMesh/2 {
			t.Errorf("a node was left with %d links, want %d at least", fewest, maxMesh/2)
		}
		if most > len(h.nodes) {
			t.Errorf("%d links were made within a second, want %d at most", most, len(h.nodes))
		}
		if d := h.degree(); d > 1.5*maxMesh {
			t.Errorf("a node still has %.1f links on average, want about %d", d, maxMesh)
		}
		if log.has("peer disconnected", "err=<nil>") {
			t.Error("links that end in good order fill the log")
		}
	})
}

func TestCallOutlastsPruning(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		slow := func(context.Context, state.NodeID, []byte) ([]byte, error) {
			time.Sleep(40 * time.Second) // virtual
			return nil, nil
		}
		h := meshedHerd(t, 2*maxMesh, func(o *Options) { o.Handlers = map[string]Handler{"slow": slow} })
		ctx, cancel := context.WithTimeout(t.Context(), callMax)
		defer cancel()
		var calls sync.WaitGroup
		for _, to := range h.nodes {
			calls.Go(func() {
				if _, err := h.nodes[0].g.Call(ctx, to.id.ID, "slow", nil); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}
