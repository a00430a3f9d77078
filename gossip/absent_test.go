package gossip

import (
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
)

// A node dies. Others that start later never send traffic to it, and use it
// again as soon as it returns.
func TestStarterLearnsOfTheDead(t *testing.T) {
	dies := func(s *sim, dead *simNode, by ...*simNode) time.Time {
		dead.kill(true)
		died := time.Now()
		s.eventually(time.Minute, "the dead node is withdrawn", func() bool {
			for _, n := range by {
				if n.sees(dead).Serving {
					return false
				}
			}
			return true
		})
		s.wait(10 * time.Second)
		return died
	}
	const detection = 15 * time.Second
	for name, tt := range map[string]struct {
		before func(s *sim, stays, dead, starts *simNode) (died time.Time)
		unmet  bool // the starter has to ask a peer first
	}{
		"daemon restarts": {func(s *sim, stays, dead, starts *simNode) time.Time {
			died := dies(s, dead, stays, starts)
			starts.kill(false)
			return died
		}, false},
		"node was off": {func(s *sim, stays, dead, starts *simNode) time.Time {
			starts.kill(false)
			return dies(s, dead, stays)
		}, true},
		"both at once": {func(s *sim, stays, dead, starts *simNode) time.Time {
			dead.kill(true)
			died := time.Now()
			starts.kill(false)
			return died
		}, true},
		"node joins": {func(s *sim, stays, dead, starts *simNode) time.Time {
			starts.kill(false)
			starts.log, starts.cluster, starts.restored = newSimLog(), &identity.Cluster{Seeds: []string{stays.addr.String()}}, true
			return dies(s, dead, stays)
		}, true},
		"the peer has just started too": {func(s *sim, stays, dead, starts *simNode) time.Time {
			died := dies(s, dead, stays, starts)
			starts.kill(false)
			starts.cluster.Absent = nil
			stays.kill(false)
			stays.start()
			return died
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 31, 3, func(s *sim) {
				stays, dead, starts := s.nodes[0], s.nodes[1], s.nodes[2]
				died := tt.before(s, stays, dead, starts)
				starts.start()
				if tt.unmet {
					s.eventually(detection, "the dead node is withdrawn", func() bool { l := starts.sees(dead); return l.State == state.Dead && !l.Serving })
				}
				for range 100 {
					if l := starts.sees(dead); l.State != state.Dead || l.Serving || l.Since.Sub(died) > detection {
						s.violated("the starter sees the dead node %s, %s after its death, serving %v", l.State, l.Since.Sub(died), l.Serving)
						return
					}
					s.wait(100 * time.Millisecond)
				}
				dead.start()
				s.settle()
			})
		})
	}
}

// In a cluster with more nodes than a node has connections, all see each other alive again after
// a partition: most know it only by what the others have signed since.
func TestLargeClusterIsAliveAfterAPartition(t *testing.T) {
	simulate(t, 5, 2*maxMesh, func(s *sim) {
		all := func(what string, same func(a, b *simNode) bool) {
			s.eventually(3*time.Minute, what, func() bool {
				for _, a := range s.nodes {
					for _, b := range s.nodes {
						if a != b && same(a, b) != (a.sees(b).State == state.Alive) {
							return false
						}
					}
				}
				return true
			})
		}
		yes := func(_, _ *simNode) bool { return true }
		all("all are alive", yes)
		side := func(a, b *simNode) bool { return a.i%2 == b.i%2 }
		s.cut(cutAll, func(i, j int) bool { return i%2 != j%2 })
		all("each side sees itself alone", side)
		s.heal()
		all("all are alive again", yes)
	})
}
