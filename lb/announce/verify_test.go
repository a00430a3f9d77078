package announce

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// wantAnnouncers checks which nodes have announced each address in turn. A node may have had no budget for its turn.
func (s *site) wantAnnouncers(addrs []netip.Addr, allowed ...[]neighbor.MAC) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range addrs {
		turns := s.turns[a]
		if !slices.ContainsFunc(allowed, func(want []neighbor.MAC) bool { return slices.Equal(turns, want) }) {
			s.t.Errorf("%s was announced by %v, want one of %v", a, turns, allowed)
		}
	}
}

// forbidAnnouncing fails the test if a node announces an address for which another one responds.
func (s *site) forbidAnnouncing(node, holder int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onAnnouncement = func(from neighbor.MAC, a netip.Addr) {
		if from == macN(node) && s.hosts[holder-1].kernel.answers(a) {
			s.t.Errorf("node%d announces %s, which node%d holds", node, a, holder)
		}
	}
}

// node2 is away for a moment, and does not see the takeover. Its addresses go to node3 and return, whenever that
// happens and whatever node2 then takes its peers for.
func TestOnlyTheHolderAnnounces(t *testing.T) {
	nothing := func(*site) {}
	peersLost := func(s *site) { s.hosts[1].sees(viewOf(2, dead(dead(s.nodes, 1), 3), s.ownService())) }
	peersBack := func(s *site) { s.hosts[1].sees(viewOf(2, s.nodes, s.ownService())) }
	for name, c := range map[string]struct{ leave, back func(*site) }{
		"unnoticed":       {nothing, nothing},
		"peers seem dead": {peersLost, peersBack},
		"peers seem dead for longer": {peersLost, func(s *site) {
			time.Sleep(2 * time.Second)
			peersBack(s)
		}},
		"a restart": {
			func(s *site) { s.hosts[1].stop() },
			func(s *site) { s.hosts[1].run(viewOf(2, s.nodes, s.ownService())) },
		},
	} {
		for _, count := range []int{1, 6, 64} {
			for wait := time.Duration(0); wait < repeatEvery; wait += 9700 * time.Millisecond {
				t.Run(fmt.Sprint(name, "/", count, "/", wait), func(t *testing.T) {
					bubble.Test(t, func(t *testing.T) {
						addrs := addrsOfNode2(count)
						s := newSite(t, nodes(3), addrs...)
						time.Sleep(wait)
						s.cut(macN(2))
						c.leave(s)
						time.Sleep(3 * time.Second)

						if s.announcedBy(macN(3)) == 0 {
							t.Fatal("node3 has taken nothing over")
						}

						s.forbidAnnouncing(2, 3)
						s.cut()
						var back sync.WaitGroup
						back.Go(func() { c.back(s) })
						time.Sleep(300 * time.Millisecond) // until gossip reaches node3
						unsteady := slices.Clone(s.nodes)
						unsteady[1].Verdict.Standing = state.Unsteady
						s.hosts[2].sees(viewOf(3, unsteady, s.ownService()))
						back.Wait()
						time.Sleep(12 * time.Second)

						s.hosts[2].sees(viewOf(3, s.nodes, s.ownService()))
						time.Sleep(2 * repeatEvery)
						stayed := []neighbor.MAC{macN(2)}
						s.wantAnnouncers(addrs, stayed, []neighbor.MAC{macN(2), macN(3), macN(2)})
					})
				})
			}
		}
	}
}

// After a partition, node3 learns of node2's return later than node2 of node3's. So node2 finds its address taken, just
// before node3 releases it.
func TestViewsHealApart(t *testing.T) {
	for _, lag := range []time.Duration{time.Millisecond, 400 * time.Millisecond, 2 * time.Second, 12 * time.Second} {
		t.Run(lag.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newLAN(t)
				s := svc("web", addrN(202))
				hosts := cluster(l, 3, s)
				defer stop(hosts)
				l.cut(macN(2))
				hosts[1].sees(viewOf(2, dead(nodes(3), 1, 3), s))
				hosts[2].sees(viewOf(3, dead(nodes(3), 2), s))
				time.Sleep(time.Minute)

				l.cut()
				hosts[1].sees(viewOf(2, nodes(3), s))
				time.Sleep(lag)
				wantWho(t, l, addrN(202), 3)

				hosts[2].sees(viewOf(3, nodes(3), s))
				time.Sleep(silence(watchReturn))
				wantWho(t, l, addrN(202), 2)
				l.mu.Lock()
				defer l.mu.Unlock()
				if last := l.announcers[addrN(202)]; last != macN(2) {
					t.Errorf("the last announcement is from %s", last)
				}
			})
		})
	}
}

// The kernel of a forgotten node still responds for a while. That makes it no host outside the cluster, whose
// addresses are probed only rarely.
func TestForgottenHolder(t *testing.T) {
	for _, forgottenAfter := range []time.Duration{0, 3 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			s := newSite(t, nodes(3), addrN(202))
			s.hosts[1].stop()
			t.Cleanup(s.hosts[1].kernel.alone())
			s.hosts[2].sees(viewOf(3, dead(s.nodes, 2), s.ownService()))
			time.Sleep(forgottenAfter)
			s.hosts[2].sees(viewOf(3, []state.NodeView{s.nodes[0], s.nodes[2]}, s.ownService()))
			time.Sleep(2 * time.Second)

			s.cut(macN(2))
			time.Sleep(3 * time.Second)
			wantWho(t, s.lan, addrN(202), 3)
			if s.announcedBy(macN(3)) != 1 {
				t.Error("node3 has not announced the address")
			}
		})
	}
}
