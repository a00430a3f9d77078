package floating

import (
	"fmt"
	"slices"
	"testing"

	"nodenet/internal/state"
)

func (s *site) wantNoPenalty() {
	s.t.Helper()
	for _, h := range s.hosts {
		if slices.ContainsFunc(h.node.Fitness.Checks, func(c state.FitnessCheck) bool { return c.Penalty > 0 }) {
			s.t.Fatalf("round %d: %s has %+v", s.round, h.node.Name, h.node.Fitness.Checks)
		}
	}
}

// The nodes' rounds begin at different times, so a pause of the switch takes one round at some, and two at others.
func TestPausesOfTheSwitchBlameNoLink(t *testing.T) {
	for _, nodes := range []int{2, 3, 5} {
		for name, pause := range map[string]func(h *host, round int){
			"carrier": func(h *host, round int) { h.noCarrier = round < 2 },
			"silent":  func(h *host, round int) { h.unplugged = round < 2 },
			"only the first counts an outage": func(h *host, round int) {
				h.unplugged = round == 0 || round == 1 && h == h.hosts[0]
			},
		} {
			t.Run(fmt.Sprint(name, " of ", nodes), func(t *testing.T) {
				s := newSite(t, nodes, 0)
				s.run(10)
				for _, length := range []int{4, 4, 30, 60} {
					for round := range length {
						for _, h := range s.hosts {
							pause(h, round)
						}
						stays(t, s.run(1), "0")
						s.wantNoPenalty()
					}
				}
			})
		}
	}
}

// Outages of one round are too short for the peers to report them.
func TestShortFlapsOfOneLinkMoveTheAddress(t *testing.T) {
	s := newSite(t, 3, 0)
	s.run(10)
	owners := ""
	for round := range 30 {
		s.hosts[0].noCarrier = round%4 == 0
		owners += s.run(1)
	}
	moves(t, owners, "0", "1", 12)
}

func TestGatewayThatLimitsARP(t *testing.T) {
	for name, ignoresSYN := range map[string]bool{"it responds to SYNs": false, "only traffic passes": true} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 3, 0)
			s.run(10)
			h := s.hosts[0]
			s.ignoresSYN = ignoresSYN
			h.hasTraffic = ignoresSYN
			h.limitedARP = true
			h.requests = 0
			stays(t, s.run(200), "0")
			s.wantNoPenalty()
			if h.requests > 20 {
				t.Errorf("%d requests in 200 rounds", h.requests)
			}
		})
	}
}

// The third node sees the repair of the first one's tunnel before the second does, which has its address.
func TestRepairMovesNothingToAThirdNode(t *testing.T) {
	s := newSite(t, 3, 0)
	s.run(10)
	for i, bad := range [][]int{{1, 2}, {0}, {0}} {
		s.hosts[i].badPaths = bad
	}
	moves(t, s.run(30), "0", "1", 15)
	owners := ""
	for _, i := range []int{2, 1, 0} {
		s.hosts[i].badPaths = nil
		owners += s.run(2)
	}
	moves(t, owners+s.run(60), "1", "0", 60)
}

// Loss also stalls the TCP streams that carry the records.
func TestSharedLossWithLateRecords(t *testing.T) {
	s := newSite(t, 3, 0)
	s.run(10)
	s.hosts[1].muted = true
	owners, _ := s.runFault("loss", 10, s.hosts...)
	s.hosts[1].muted = false
	later, _ := s.runFault("loss", 30, s.hosts...)
	stays(t, owners+later, "0")
}
