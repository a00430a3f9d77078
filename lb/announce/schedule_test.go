package announce

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// addrsOfNode2 returns addresses that node2 of three holds, and that node3 would take next.
func addrsOfNode2(count int) (addrs []netip.Addr) {
	v := viewOf(1, nodes(3))
	for a := netip.MustParseAddr("2001:db8::100"); len(addrs) < count; a = a.Next() {
		order := v.Ranked(a.String(), func(*state.NodeView) bool { return true })
		if order[0].ID == idN(2) && order[1].ID == idN(3) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// busiestSecond returns the most frames that a station has sent within one second.
func (l *lan) busiestSecond(mac neighbor.MAC) (most int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	times := l.sent[mac]
	for i, begin := range times {
		end, _ := slices.BinarySearchFunc(times, begin.Add(time.Second+1), time.Time.Compare)
		most = max(most, end-i)
	}
	return most
}

// announcedBy counts the addresses whose last announcement came from a station.
func (l *lan) announcedBy(mac neighbor.MAC) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, from := range l.announcers {
		if from == mac {
			count++
		}
	}
	return count
}

// Switches drop a burst of announcements (github.com/acassen/keepalived/pull/108), or shut the port. The clock is a fake
// one, so the times are exact.
func TestManyAddressesMoveWithinTheBudget(t *testing.T) {
	seen := func(list func([]state.NodeView) []state.NodeView) func(*site) {
		return func(s *site) {
			for i, h := range s.hosts {
				h.sees(viewOf(i+1, list(slices.Clone(s.nodes)), s.ownService()))
			}
		}
	}
	node2Dead := seen(func(list []state.NodeView) []state.NodeView { return dead(list, 2) })
	for name, c := range map[string]struct {
		cause     func(*site)
		addresses int
		within    time.Duration
	}{
		"a power cut, 6": {func(s *site) { s.cut(macN(2)) }, 6, 1200 * time.Millisecond},
		"a power cut right after another move, 6": {func(s *site) {
			seen(func(list []state.NodeView) []state.NodeView {
				list[1].Drain = &state.Drain{}
				return list
			})(s)
			time.Sleep(2 * time.Second)
			seen(func(list []state.NodeView) []state.NodeView { return list })(s)
			time.Sleep(2 * time.Second)
			s.cut(macN(2))
		}, 6, 1300 * time.Millisecond},
		"a power cut, 50": {func(s *site) { s.cut(macN(2)) }, 50, 15 * time.Second},
		"a drain, 50": {seen(func(list []state.NodeView) []state.NodeView {
			list[1].Drain = &state.Drain{}
			return list
		}), 50, 14 * time.Second},
		"a dead daemon, 50": {func(s *site) {
			s.hosts[1].stop()
			node2Dead(s)
		}, 50, 15 * time.Second},
		"a dead daemon whose kernel still responds, 50": {func(s *site) {
			s.hosts[1].stop()
			s.t.Cleanup(s.hosts[1].kernel.alone())
			node2Dead(s)
		}, 50, 27 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newSite(t, nodes(3), addrsOfNode2(c.addresses)...)
				if got := s.announcedBy(macN(2)); got != c.addresses {
					t.Fatalf("node2 has announced %d addresses", got)
				}
				c.cause(s)
				time.Sleep(c.within)
				if got := s.announcedBy(macN(3)); got != c.addresses {
					t.Errorf("node3 has announced %d addresses after %s", got, c.within)
				}
				// Without repeats, a switch forgets the MAC: github.com/metallb/metallb/issues/2910.
				time.Sleep(3 * time.Minute)
				s.mu.Lock()
				clear(s.announcers)
				s.mu.Unlock()
				time.Sleep(2 * repeatEvery)
				if got := s.announcedBy(macN(3)); got != c.addresses {
					t.Errorf("node3 has repeated %d addresses", got)
				}
				for i := 1; i <= 3; i++ {
					if most := s.busiestSecond(macN(i)); most > neighbor.DefaultRate {
						t.Errorf("node%d has sent %d frames in one second", i, most)
					}
				}
			})
		})
	}
}

// A failover skips the probes only for an address that the former owner has announced.
func TestFailoverSparesAnotherHostsAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSiteBeside(t, nodes(3), addrN(202), addrN(202))
		s.cut(macN(2))
		time.Sleep(5 * time.Second)
		s.wantReports("node1: node2", "node3: node2")
		if s.announcedBy(macN(3)) > 0 {
			t.Error("node3 has announced the address")
		}
	})
}

// node2 starts again, and probes its addresses while node3 still has them. node3's responses count too.
func TestReturnStaysWithinTheHoldersBudget(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		addrs := addrsOfNode2(20)
		s := newSite(t, nodes(3), addrs...)
		s.hosts[1].stop()
		s.hosts[2].sees(viewOf(3, dead(s.nodes, 2), s.ownService()))
		time.Sleep(time.Minute)

		s.hosts[1].run(viewOf(2, s.nodes, s.ownService()))
		unsteady := slices.Clone(s.nodes)
		unsteady[1].Verdict.Standing = state.Unsteady
		s.hosts[2].sees(viewOf(3, unsteady, s.ownService()))
		time.Sleep(15 * time.Second)
		if got := s.announcedBy(macN(3)); got != len(addrs) {
			t.Errorf("node3 has kept %d addresses", got)
		}

		s.hosts[2].sees(viewOf(3, s.nodes, s.ownService()))
		time.Sleep(3 * time.Second)
		for _, a := range addrs {
			if st := s.hosts[1].state(a); !st.Announced() {
				t.Errorf("node2 has not taken %s back: %s", a, st.State)
			}
		}
		if most := s.busiestSecond(macN(3)); most > neighbor.DefaultRate {
			t.Errorf("node3 has sent %d frames in one second", most)
		}
	})
}
