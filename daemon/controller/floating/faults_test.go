package floating

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/controller"
	"nodenet/internal/paths"
	"nodenet/internal/paths/lan"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

var seeds = flag.Uint64("seeds", 1, "runs of each simulated fault, with other random losses")

const quietRounds = int(quietTime / checkEvery)

var (
	floatingIP  = netip.MustParseAddr("192.0.2.200")
	gatewayAddr = netip.MustParseAddr("192.0.2.1")
)

// host is a node of a simulated LAN, with the faults that it has now.
type host struct {
	*site
	faults *Faults
	node   state.NodeView

	loss                   float64 // of its link, in each direction
	halfOfSourcePorts      bool    // of incoming packets are dropped
	noGateway, noRoute     bool
	noCarrier, unplugged   bool // unplugged keeps the carrier
	frozen                 bool
	muted                  bool // its records do not arrive
	badPaths               []int
	limitedARP, hasTraffic bool // the gateway drops its requests; it forwards its clients

	requests int // to the gateway
}

// site runs the checks of all nodes, a round at a time. hosts[0] is preferred for the floating IP.
type site struct {
	t          *testing.T
	seed       uint64
	round      int
	hosts      []*host
	backends   []int
	outside    string
	ignoresSYN bool // the gateway
}

func newSite(t *testing.T, nodes int, seed uint64) *site {
	s := &site{t: t, seed: seed}
	var v state.View
	for i := range nodes {
		v.Nodes = append(v.Nodes, state.NodeView{ID: state.NodeID(fmt.Sprint("id", i))})
	}
	for i, n := range v.Ranked(floatingIP.String(), func(*state.NodeView) bool { return true }) {
		h := &host{site: s, node: state.NodeView{ID: n.ID, State: state.Alive, Node: state.Node{
			Name: fmt.Sprint("node", i),
			LANs: []state.LAN{{Addr: netip.MustParsePrefix(fmt.Sprintf("192.0.2.%d/24", 10+i))}}}}}
		h.start()
		s.hosts = append(s.hosts, h)
		s.backends = append(s.backends, i)
	}
	return s
}

func (h *host) start() {
	h.faults = NewFaults(controller.Env{Log: slog.New(slog.DiscardHandler)}, nil)
	h.faults.lans.NewWire = func() lan.Wire { return h }
	h.faults.resume(h.node.Fitness)
}

func (h *host) view() *state.View {
	v := state.View{Self: h.node.ID}
	for i, other := range h.hosts {
		n := other.node
		n.Self = other == h
		if slices.Contains(h.badPaths, i) {
			n.Path = state.PathVerdict{Reason: "no probe returns", Failing: true}
		}
		if other.frozen {
			n.State = state.Suspect
		}
		v.Nodes = append(v.Nodes, n)
	}
	slices.SortFunc(v.Nodes, func(a, b state.NodeView) int { return strings.Compare(string(a.ID), string(b.ID)) })
	web := &state.ServiceView{Service: spec.Service{Namespace: "default", Name: "web", Announce: true,
		Addresses: []netip.Addr{floatingIP}, Outside: h.outside}}
	for _, i := range h.backends {
		web.Backends = append(web.Backends,
			state.BackendOf{Node: h.hosts[i].node.ID, Addr: netip.AddrFrom4([4]byte{10, 0, byte(i), 2}), Ready: true})
	}
	return state.NewView(v, nil, []*state.ServiceView{web})
}

func (h *host) Gateway(netip.Addr, int) (paths.Gateway, error) {
	if h.noRoute {
		return paths.Gateway{}, nil
	}
	return paths.Gateway{Link: 1, Addr: gatewayAddr}, nil
}

func (h *host) Solicit(_ context.Context, _ lan.Attachment, _ netip.Addr, requests int) (paths.Sample, error) {
	h.requests += requests
	if h.noGateway || h.unplugged || h.limitedARP {
		return paths.Sample{Sent: requests}, nil
	}
	return h.deliver(netip.AddrPort{}, requests, (1-h.loss)*(1-h.loss)), nil
}

func (h *host) Connect(_ context.Context, _ lan.Attachment, to netip.AddrPort, flows int) (paths.Sample, error) {
	share := (1 - h.loss) * (1 - h.loss)
	if to.Addr() == gatewayAddr {
		if h.noGateway || h.unplugged || h.ignoresSYN {
			share = 0
		}
		return h.deliver(to, flows, share), nil
	}
	peer := h.hosts[to.Addr().As4()[3]-10]
	if h.unplugged || peer.unplugged || peer.noCarrier {
		share = 0
	}
	if peer.halfOfSourcePorts {
		share /= 2
	}
	return h.deliver(to, flows, share*(1-peer.loss)*(1-peer.loss)), nil
}

func (h *host) Forwards(context.Context, lan.Attachment, netip.Addr) (bool, error) {
	return h.hasTraffic && !h.noGateway && !h.unplugged, nil
}

func (*host) Close() {}

// deliver is random, but does not depend on the order of its calls.
func (h *host) deliver(to netip.AddrPort, sent int, share float64) paths.Sample {
	var key [32]byte
	copy(key[:], fmt.Sprint(h.seed, h.round, h.node.Name[4:], to))
	random := rand.New(rand.NewChaCha8(key))
	sample := paths.Sample{Sent: sent}
	for range sent {
		if random.Float64() < share {
			sample.Responses++
		}
	}
	return sample
}

// run returns the owner's number after each round. A record arrives one round after it was written.
func (s *site) run(rounds int) (owners string) {
	for range rounds {
		s.round++
		records := map[*host]state.Fitness{}
		for _, h := range s.hosts {
			if h.frozen {
				continue
			}
			h.faults.SetLinks([]neighbor.Link{{Index: 1, Up: !h.noCarrier, Addrs: []netip.Prefix{h.node.LANs[0].Addr}}})
			c := h.faults.compare(h.view())
			h.faults.lans.Observe(s.t.Context(), c.v, c.contests)
			records[h] = h.faults.conclude(c)
		}
		for h, fitness := range records {
			if !h.muted {
				h.node.Fitness = fitness
			}
		}
		owners += strings.TrimPrefix(placement.FloatingIPs(s.hosts[0].view())[0].Name, "node")
	}
	return owners
}

// faultTable has functions that switch a fault of one host on or off, at some round of it.
var faultTable = map[string]struct {
	set  func(h *host, on bool, round int)
	code string
}{
	"no gateway":   {func(h *host, on bool, _ int) { h.noGateway = on }, "gateway-unreachable"},
	"no route":     {func(h *host, on bool, _ int) { h.noRoute = on }, "gateway-unreachable"},
	"conntrack":    {func(h *host, on bool, _ int) { h.faults.SetConntrackFull(on) }, "address-yielded"},
	"carrier":      {func(h *host, on bool, round int) { h.noCarrier = on && round%6 < 3 }, "link-flapping"},
	"outages":      {func(h *host, on bool, round int) { h.unplugged = on && round%6 < 3 }, "link-flapping"},
	"half of bond": {func(h *host, on bool, _ int) { h.halfOfSourcePorts = on }, "link-lossy"},
	"loss":         {func(h *host, on bool, _ int) { h.loss = map[bool]float64{true: 0.2}[on] }, "link-lossy"},
}

// runFault gives some hosts a fault for some rounds, and repairs it.
func (s *site) runFault(name string, rounds int, hosts ...*host) (owners string, codes []string) {
	for round := range rounds {
		for _, h := range hosts {
			faultTable[name].set(h, true, round)
		}
		owners += s.run(1)
	}
	for _, p := range FaultStatus(s.hosts[0].view()).Problems {
		codes = append(codes, p.Code)
	}
	for _, h := range hosts {
		faultTable[name].set(h, false, 0)
	}
	return owners, codes
}

func eachFault(t *testing.T, test func(t *testing.T, s *site, fault string)) {
	for fault := range faultTable {
		for _, nodes := range []int{2, 3, lan.MaxStandbys + 1} {
			t.Run(fmt.Sprintf("%s of %d", fault, nodes), func(t *testing.T) {
				for seed := range *seeds {
					s := newSite(t, nodes, seed)
					s.run(10)
					test(t, s, fault)
				}
			})
		}
	}
}

// moves checks that the address moved once at most, within some rounds.
func moves(t *testing.T, owners, from, to string, within int) {
	t.Helper()
	if rest := strings.TrimLeft(owners, from); strings.Trim(rest, to) != "" || len(owners)-len(rest) > within {
		t.Errorf("the owners were %s, want %s and then %s within %d rounds", owners, from, to, within)
	}
}

func stays(t *testing.T, owners, at string) {
	t.Helper()
	moves(t, owners, at, at, len(owners))
}

func TestAddressLeavesAndReturns(t *testing.T) {
	eachFault(t, func(t *testing.T, s *site, fault string) {
		owners, codes := s.runFault(fault, 30, s.hosts[0])
		moves(t, owners, "0", "1", 12)
		if !slices.Contains(codes, faultTable[fault].code) {
			t.Errorf("status has %v, want %s", codes, faultTable[fault].code)
		}
		stays(t, s.run(quietRounds-5), "1")
		if r := FaultStatus(s.hosts[1].view()); !strings.Contains(r.Summary, "node0 is on standby") {
			t.Errorf("a peer's status says %q", r.Summary)
		}
		stays(t, s.run(5), "1")
		moves(t, s.run(20), "1", "0", 15)

		owners, _ = s.runFault(fault, 30, s.hosts[0])
		moves(t, owners, "0", "1", 12)
		stays(t, s.run(2*quietRounds), "1")
		moves(t, s.run(20), "1", "0", 15)
	})
}

func TestSharedFaultMovesNothing(t *testing.T) {
	eachFault(t, func(t *testing.T, s *site, fault string) {
		owners, _ := s.runFault(fault, 40, s.hosts...)
		stays(t, owners+s.run(2*quietRounds), "0")
	})
}

func TestRestartMovesNothing(t *testing.T) {
	eachFault(t, func(t *testing.T, s *site, fault string) {
		s.runFault(fault, 18, s.hosts[0])
		s.hosts[0].start()
		owners, _ := s.runFault(fault, 60, s.hosts[0])
		owners += s.run(12)
		s.hosts[0].start()
		stays(t, owners+s.run(10), "1")
	})
}

func TestLateOrPartialNotice(t *testing.T) {
	for name, play := range map[string]func(s *site) string{
		"the peer notices a dead gateway later": func(s *site) string {
			s.hosts[0].noGateway = true
			owners := s.run(1)
			s.hosts[1].noGateway = true
			return owners + s.run(30)
		},
		"the peer is frozen": func(s *site) string {
			s.hosts[1].frozen = true
			owners, _ := s.runFault("no gateway", 30, s.hosts...)
			return owners
		},
		"the peer's link flaps": func(s *site) string {
			owners, _ := s.runFault("outages", 30, s.hosts[1])
			return owners
		},
		"the peer's link is lossy, and the gateway ignores SYNs": func(s *site) string {
			s.ignoresSYN = true
			owners, _ := s.runFault("loss", 60, s.hosts[1])
			return owners
		},
		"one outage": func(s *site) string {
			owners, _ := s.runFault("carrier", 3, s.hosts[0])
			return owners + s.run(30)
		},
		"only this node has a local backend": func(s *site) string {
			s.outside = spec.PolicyLocal
			s.backends = []int{0}
			owners, _ := s.runFault("no gateway", 30, s.hosts[0])
			return owners
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 2, 0)
			s.run(10)
			stays(t, play(s), "0")
		})
	}
}

func TestBadPaths(t *testing.T) {
	for name, c := range map[string]struct {
		backends []int
		bad      [][]int // by node
		late     int     // rounds until the nodes after the first notice theirs
		owner    string
		within   int
	}{
		"two nodes, the backend is remote": {[]int{1}, [][]int{{1}, {0}}, 9, "1", 2},
		"two nodes with backends":          {[]int{0, 1}, [][]int{{1}, {0}}, 9, "0", 60},
		"no tunnel, no local backend":      {[]int{1, 2}, [][]int{{1, 2}, {0}, {0}}, 9, "1", 2},
		"no tunnel, a local backend":       {[]int{0, 1, 2}, [][]int{{1, 2}, {0}, {0}}, 9, "1", 13},
		"a cut from the successor":         {[]int{0, 1, 2}, [][]int{{1}, {0}, nil}, 9, "2", 16},
		"a cut from a node without one":    {[]int{0, 2}, [][]int{{1}, {0}, nil}, 9, "0", 60},
		"a third node is broken for all":   {[]int{0, 1, 2}, [][]int{{2}, {2}, {0, 1}}, 9, "0", 60},
		"no node has a tunnel":             {[]int{0, 1, 2}, [][]int{{1, 2}, {0, 2}, {0, 1}}, 9, "0", 60},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, len(c.bad), 0)
			s.backends = c.backends
			s.run(10)
			s.hosts[0].badPaths = c.bad[0]
			owners := s.run(c.late)
			for i, h := range s.hosts {
				h.badPaths = c.bad[i]
			}
			moves(t, owners+s.run(60-c.late), "0", c.owner, c.within)
			for _, h := range s.hosts {
				h.badPaths = nil
			}
			moves(t, s.run(60), c.owner, "0", 60)
		})
	}
}

// TestOnlyCandidateIsIdle: without a contest, nothing is left that needs another round.
func TestOnlyCandidateIsIdle(t *testing.T) {
	s := newSite(t, 1, 0)
	f := s.hosts[0].faults
	f.SetConntrackFull(true)
	s.run(1)
	if len(f.contests)+len(f.verdicts) > 0 || !f.lans.Idle() || !s.hosts[0].node.DropsNewConnections() {
		t.Errorf("record %+v, sensors idle: %t", s.hosts[0].node.Fitness, f.lans.Idle())
	}
}
