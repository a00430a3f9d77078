package announce

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

var gatewayAddr, gatewayMAC = addrN(254), neighbor.MAC{2, 0, 0, 0, 8, 8}

// site is a LAN with a gateway, and nodes whose kernels respond for their own addresses. Its gossip never finds a
// node dead, so only a standby's report moves an address.
type site struct {
	*lan
	hosts   []*lanHost
	nodes   []state.NodeView
	service *state.ServiceView

	reportsMu sync.Mutex
	reports   []string // "node3: node2"
}

// newSite runs the nodes for a minute. They stop with the test.
func newSite(t *testing.T, list []state.NodeView, addrs ...netip.Addr) *site {
	return newSiteBeside(t, list, netip.Addr{}, addrs...)
}

// newSiteBeside is newSite on a LAN where a host outside the cluster has an address.
func newSiteBeside(t *testing.T, list []state.NodeView, taken netip.Addr, addrs ...netip.Addr) *site {
	s := &site{lan: newLAN(t), nodes: list, service: svc("web", addrs...)}
	s.respond(gatewayMAC, gatewayAddr)
	s.respond(strangerMAC, taken)
	for i := 1; i <= len(list); i++ {
		s.respond(macN(i), lansN(i)[0].Addr.Addr(), lansN(i)[1].Addr.Addr())
		h := s.host(i)
		h.cluster = member{s, i}
		h.run(viewOf(i, list, s.ownService()))
		s.hosts = append(s.hosts, h)
		if list[i-1].State == state.Dead {
			h.stop()
		}
	}
	t.Cleanup(func() { stop(s.hosts) })
	time.Sleep(time.Minute)
	return s
}

// respond plugs in a kernel.
func (s *site) respond(mac neighbor.MAC, addrs ...netip.Addr) {
	w := s.plug(mac)
	s.t.Cleanup(w.Close)
	go w.receive(func(f neighbor.Frame, _ error) {
		if m, err := neighbor.Parse(&f); err == nil && m.Sender != m.Addr && slices.Contains(addrs, m.Addr) {
			_ = w.Send(neighbor.Answer(&m, mac, own6)) // it reports its own trouble
		}
	})
}

func (s *site) drop(drops func(from, to neighbor.MAC) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drops = drops
}

func (s *site) filterSYNs(drops func(to netip.Addr) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropsSYN = drops
}

func (s *site) wantReports(want ...string) {
	s.t.Helper()
	s.reportsMu.Lock()
	defer s.reportsMu.Unlock()
	slices.Sort(s.reports)
	if diff := cmp.Diff(want, s.reports); diff != "" {
		s.t.Errorf("who found whom unreachable (-want +got):\n%s", diff)
	}
}

// member is the Cluster of a site's node.
type member struct {
	s *site
	i int
}

func (m member) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	i := slices.IndexFunc(m.s.nodes, func(n state.NodeView) bool { return n.ID == to })
	m.s.mu.Lock()
	apart := m.s.side[macN(m.i)] != m.s.side[macN(i+1)]
	m.s.mu.Unlock()
	if apart {
		return nil, errors.New("node cannot be reached")
	}
	return m.s.hosts[i].speaker.opt.Standby.Handlers()[method](ctx, idN(m.i), req)
}

func (m member) Unreachable(id state.NodeID, _ time.Time) {
	list := slices.Clone(m.s.nodes)
	n := &list[slices.IndexFunc(list, func(n state.NodeView) bool { return n.ID == id })]
	n.Verdict.Standing = state.Silent
	m.s.reportsMu.Lock()
	m.s.reports = append(m.s.reports, fmt.Sprintf("node%d: %s", m.i, n.Name))
	m.s.reportsMu.Unlock()
	m.s.hosts[m.i-1].sees(viewOf(m.i, list, m.s.ownService()))
}

func onlyIPv6(list []state.NodeView) []state.NodeView {
	for i := range list {
		list[i].LANs = list[i].LANs[1:]
	}
	return list
}

// TestPowerCut: the standby has the address after a second and a half of the bubble's clock, without gossip.
func TestPowerCut(t *testing.T) {
	for name, tt := range map[string]struct {
		nodes        []state.NodeView
		addr         netip.Addr
		holder, next int
		reports      []string
	}{
		"three nodes":  {nodes(3), addrN(202), 2, 3, []string{"node1: node2", "node3: node2"}},
		"two nodes":    {nodes(2), addrN(202), 2, 1, []string{"node1: node2"}},
		"an IPv6 LAN":  {onlyIPv6(nodes(3)), ext6, 2, 1, []string{"node1: node2", "node3: node2"}},
		"a dead third": {dead(nodes(3), 3), addrN(202), 2, 1, []string{"node1: node2"}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newSite(t, tt.nodes, tt.addr)
				wantWho(t, s.lan, tt.addr, tt.holder)
				s.cut(macN(tt.holder))
				time.Sleep(1450 * time.Millisecond)
				wantWho(t, s.lan, tt.addr, tt.next)
				s.wantReports(tt.reports...)
			})
		})
	}
}

// TestPowerCutBehindFirewall: the sync port is open only on a management network.
func TestPowerCutBehindFirewall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		list := nodes(3)
		for i := range list {
			list[i].Advertise = netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})
		}
		s := newSite(t, list, addrN(202))
		s.filterSYNs(lansN(1)[0].Addr.Contains)
		time.Sleep(time.Minute)
		s.wantReports()
		s.cut(macN(2))
		time.Sleep(1200 * time.Millisecond)
		wantWho(t, s.lan, addrN(202), 3)
	})
}

// TestStandbyMovesNothing: node2 holds the address and is well. Its standby is node3, or node1 in a pair.
func TestStandbyMovesNothing(t *testing.T) {
	oneWay := func(from, to int) func(*site) {
		return func(s *site) { s.drop(func(a, b neighbor.MAC) bool { return a == macN(from) && b == macN(to) }) }
	}
	lossy := func(s *site) {
		r := rand.New(rand.NewPCG(1, 1))
		s.drop(func(_, _ neighbor.MAC) bool { return r.IntN(5) == 0 })
		time.Sleep(10 * time.Minute)
	}
	pause := func(s *site) {
		for range 5 {
			s.drop(func(_, _ neighbor.MAC) bool { return true })
			time.Sleep(2 * time.Second)
			s.drop(nil)
			time.Sleep(2100 * time.Millisecond)
		}
	}
	readLate := func(s *site) {
		for range 20 {
			for _, h := range s.hosts {
				h.set(func() { h.frozenUntil = time.Now().Add(2 * time.Second) })
			}
			time.Sleep(3 * time.Second)
		}
	}
	for name, tt := range map[string]struct {
		nodes int
		fault func(*site)
	}{
		"a cut from the holder": {3, oneWay(2, 3)},
		"a cut to the holder":   {3, oneWay(3, 2)},
		"a cut in both directions": {3, func(s *site) {
			s.drop(func(a, b neighbor.MAC) bool { return a == macN(2) && b == macN(3) || a == macN(3) && b == macN(2) })
		}},
		"the standby is cut off":           {3, func(s *site) { s.cut(macN(3)) }},
		"it reaches only the gateway":      {3, func(s *site) { s.cut(macN(3), gatewayMAC) }},
		"the standby of a pair is cut off": {2, func(s *site) { s.cut(macN(1)) }},
		"20 % loss":                        {3, lossy},
		"20 % loss in a pair":              {2, lossy},
		"all daemons read late":            {3, readLate},
		"both daemons read late":           {2, readLate},
		"the holder drops SYNs":            {3, func(s *site) { s.filterSYNs(func(to netip.Addr) bool { return to == addrN(2) }) }},
		"the switch pauses":                {3, pause},
		"the switch of a pair pauses":      {2, pause},
		"an outage of half a second": {3, func(s *site) {
			s.cut(macN(2))
			time.Sleep(500 * time.Millisecond)
			s.cut()
		}},
		"the holder's daemon is gone": {3, func(s *site) {
			s.hosts[1].stop()
			time.Sleep(time.Minute)
			s.hosts[1].run(viewOf(2, s.nodes, s.ownService()))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newSite(t, nodes(tt.nodes), addrN(202))
				tt.fault(s)
				time.Sleep(30 * time.Second)
				s.wantReports()
				s.drop(nil)
				wantWho(t, s.lan, addrN(202), 2)
			})
		})
	}
}

// TestFilteredProbesMeanNothing: a holder that has never responded is not taken for dead.
func TestFilteredProbesMeanNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		list := nodes(3)
		list[1].LANs[0].Addr = netip.PrefixFrom(addrN(77), 24) // its kernel ignores requests for this one
		s := newSite(t, list, addrN(202))
		s.wantReports()
		wantWho(t, s.lan, addrN(202), 2)
	})
}

// TestWhoProbes: one stream for each holder, from the next node only.
func TestWhoProbes(t *testing.T) {
	for name, tt := range map[string]struct {
		nodes []state.NodeView
		addrs []netip.Addr
		want  map[string]int // probes in ten seconds
	}{
		"two addresses of node2": {nodes(2), []netip.Addr{addrN(200), addrN(202)},
			map[string]int{macN(1).String() + " connects to 192.0.2.2": 40}},
		"three nodes": {nodes(3), []netip.Addr{addrN(202)},
			map[string]int{macN(3).String() + " connects to 192.0.2.2": 40}},
		"no floating IP": {nodes(3), nil, map[string]int{}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newSite(t, tt.nodes, tt.addrs...)
				time.Sleep(125 * time.Millisecond)
				s.said()
				time.Sleep(10 * time.Second)
				got := map[string]int{}
				for _, line := range s.said() {
					if _, what, _ := strings.Cut(line, " "); strings.Contains(what, "asks for") || strings.Contains(what, "connects") {
						got[what]++
					}
				}
				if diff := cmp.Diff(tt.want, got); diff != "" {
					t.Errorf("probes (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// TestWatches: the order for the address is node2, node3, node1, node4.
func TestWatches(t *testing.T) {
	for name, tt := range map[string]struct {
		change func([]state.NodeView)
		want   string // standby, probed address, number of witnesses
	}{
		"all are well":              {func([]state.NodeView) {}, "node3 192.0.2.2 2"},
		"the second is unfit":       {func(n []state.NodeView) { n[2].Unfit = state.RoleService }, "node1 192.0.2.2 2"},
		"a witness is frozen":       {func(n []state.NodeView) { n[0].Verdict.Standing = state.Silent }, "node3 192.0.2.2 1"},
		"the others are elsewhere":  {func(n []state.NodeView) { n[0].LANs, n[3].LANs = nil, nil }, ""},
		"the others may be running": {func(n []state.NodeView) { n[0].State, n[3].State = state.Unknown, state.Dead }, ""},
	} {
		list := nodes(4)
		tt.change(list)
		got := ""
		for i := 1; i <= len(list); i++ {
			v := viewOf(i, list, svc("web", addrN(202)))
			for _, w := range placement.Watches(v, placement.FloatingIPs(v)) {
				got += fmt.Sprint(list[i-1].Name, " ", w.Holder.Addr, " ", len(w.Witnesses))
			}
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// TestWitnessRefusesBadRequests: a witness probes only nodes, and follows only what it has seen itself.
func TestWitnessRefusesBadRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSite(t, nodes(3), addrN(202))
		call := func(method string, holder state.NodeID, at netip.Addr) error {
			type suspicion struct {
				Holder state.NodeID `cbor:"1,keyasint"`
				Addr   netip.Addr   `cbor:"2,keyasint"`
			}
			req, err := state.Encode(suspicion{holder, at})
			if err != nil {
				t.Fatal(err)
			}
			_, err = member{s, 3}.Call(t.Context(), idN(1), method, req)
			return err
		}
		for _, holder := range []placement.Station{{Node: idN(2), Addr: gatewayAddr}, {Node: idN(9), Addr: addrN(9)}, {}} {
			if call("announce.probe", holder.Node, holder.Addr) == nil {
				t.Errorf("the witness has probed %+v", holder)
			}
		}
		if err := call("announce.unreachable", idN(2), addrN(2)); err != nil {
			t.Error(err)
		}
		s.wantReports()
	})
}

// TestFlappingLink: node2's link is 3 s down and 3 s up, and its own view elects it all the time. It takes the address
// back only when node3 releases it.
func TestFlappingLink(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSite(t, nodes(3), addrN(202))
		flapping := s.hosts[1]
		unsteady := slices.Clone(s.nodes)
		unsteady[1].Verdict.Standing = state.Unsteady
		for range 5 {
			s.cut(macN(2))
			flapping.set(func() { flapping.up = false })
			time.Sleep(3 * time.Second)
			s.cut()
			flapping.set(func() { flapping.up = true })
			s.hosts[2].sees(viewOf(3, unsteady, s.ownService()))
			for range 30 {
				time.Sleep(90 * time.Millisecond)
				wantWho(t, s.lan, addrN(202), 3)
			}
		}
		s.hosts[2].sees(viewOf(3, s.nodes, s.ownService()))
		time.Sleep(time.Second)
		wantWho(t, s.lan, addrN(202), 2)
	})
}

// TestUnnoticedOutage: node2 is off the LAN for two seconds without losing its carrier, like a paused VM. It yields to
// the first announcement of node3, and announces again when it gets the address back.
func TestUnnoticedOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSite(t, nodes(3), addrN(202))
		s.cut(macN(2))
		time.Sleep(2 * time.Second)
		s.cut()
		s.said()
		unsteady := slices.Clone(s.nodes)
		unsteady[1].Verdict.Standing = state.Unsteady
		s.hosts[2].sees(viewOf(3, unsteady, s.ownService()))
		time.Sleep(time.Second) // until node3's next announcement
		announces := func(line string) bool { return strings.Contains(line, macN(2).String()+" announces") }
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			wantWho(t, s.lan, addrN(202), 3)
		}
		if said := s.said(); slices.ContainsFunc(said, announces) {
			t.Errorf("node2 has defended the address: %q", said)
		}
		s.hosts[2].sees(viewOf(3, s.nodes, s.ownService()))
		time.Sleep(silence(watchEvery) + time.Second)
		wantWho(t, s.lan, addrN(202), 2)
		if !slices.ContainsFunc(s.said(), announces) {
			t.Error("node2 has taken the address back without an announcement")
		}
	})
}

// ownService returns a copy of the service for one view, since state.NewView writes to it.
func (s *site) ownService() *state.ServiceView {
	service := *s.service
	return &service
}
