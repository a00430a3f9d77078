package tunnel

import (
	"maps"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// startWithTwoPeers gives both paths the same conditions.
func startWithTwoPeers(t *testing.T, seed uint64) *grayNet {
	g := startGray(t, grayWays["tunnel"], withServices, conditions{}, seed)
	other := g.way
	other.Node = idThird
	other.Name = "c"
	g.Set(1500, []Way{g.way, other})
	time.Sleep(time.Minute)
	return g
}

func (g *grayNet) verdicts() map[state.NodeID]state.PathVerdict {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.faults)
}

func TestSharedLossAvoidsNothing(t *testing.T) {
	for seed := range uint64(8) {
		bubble.Test(t, func(t *testing.T) {
			g := startWithTwoPeers(t, seed)
			g.change(conditions{loss: 0.36, peersLossy: true})
			time.Sleep(time.Minute)
			if !g.Status().Failed() {
				t.Errorf("seed %d: status does not name the loss", seed)
			}
			g.change(conditions{peersLossy: true}) // they remember their last gap for a while
			time.Sleep(recentTime)
			g.change(conditions{})
			time.Sleep(time.Minute)
			if _, changes, _ := g.seen(); changes > 0 {
				t.Errorf("seed %d: %d changes", seed, changes)
			}
		})
	}
}

func TestOwnLossAvoidsAllPeers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startWithTwoPeers(t, 0)
		g.change(conditions{loss: 0.36})
		time.Sleep(8 * time.Second)
		if v := g.verdicts(); !v[idB].Failing || !v[idThird].Failing {
			t.Errorf("during the fault: %+v", v)
		}
		g.change(conditions{})
		time.Sleep(8 * time.Second)
		if v := g.verdicts(); len(v) != 2 || v[idB].Failing || v[idThird].Failing {
			t.Errorf("in the quiet period: %+v", v)
		}
	})
}

func TestOutageOfAllPathsHasNoQuietPeriod(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startWithTwoPeers(t, 0)
		g.change(conditions{cut: true})
		time.Sleep(10 * time.Second)
		if v := g.verdicts(); !v[idB].Failing || !v[idThird].Failing {
			t.Errorf("during the outage: %+v", v)
		}
		g.change(conditions{})
		time.Sleep(3 * time.Second)
		if v := g.verdicts(); len(v) > 0 {
			t.Errorf("after it: %+v", v)
		}
	})
}
