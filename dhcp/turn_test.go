package dhcp

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
)

// servers are the nodes of one LAN. They have one table of leases, as if it were replicated at once.
type servers struct {
	*bed
	nodes []state.NodeView
	turns []turns
}

func newServers(t *testing.T, n int) *servers {
	s := &servers{bed: newBed(t), turns: make([]turns, n)}
	s.scope.Shared, s.scope.Server = true, gateway
	for i := range n {
		id := state.NodeID(fmt.Sprint("node", i))
		if i == 0 {
			id = nodeOne
		}
		s.nodes = append(s.nodes, state.NodeView{ID: id, State: state.Alive, DHCP: []state.DHCPLAN{{Network: "pods"}},
			Node: state.Node{Name: fmt.Sprint("node", i), VTEPMAC: id.VTEPMAC(),
				Advertise: netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + i)})}})
	}
	return s
}

func (s *servers) view(self int) *state.View {
	nodes := slices.Clone(s.nodes)
	nodes[self].Self = true
	return state.NewView(state.View{Self: nodes[self].ID, Nodes: nodes}, nil, nil)
}

// answer returns the living nodes that answer a broadcast.
func (s *servers) answer(m *dhcpv4.DHCPv4) (nodes []int) {
	for i := range s.nodes {
		if s.nodes[i].State == state.Alive && s.turns[i].mine(s.view(i), s.scope, s.leases, m) {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

func macN(i int) net.HardwareAddr { return net.HardwareAddr{2, 0, 0, 1, byte(i >> 8), byte(i)} }

// Each client gets one offer from the nodes that may give one, and these share the work.
func TestOneOffer(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*state.NodeView)
		want   int // nodes that answer anybody
	}{
		"all serve":      {func(*state.NodeView) {}, 3},
		"one is dead":    {func(n *state.NodeView) { n.State = state.Dead }, 2},
		"one is drained": {func(n *state.NodeView) { n.Drain = &state.Drain{} }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServers(t, 3)
			tt.change(&s.nodes[1])
			share := map[int]int{}
			for i := range 300 {
				got := s.answer(msg(dhcpv4.MessageTypeDiscover, macN(i)))
				if len(got) != 1 {
					t.Fatalf("client %d gets offers of the nodes %v", i, got)
				}
				share[got[0]]++
			}
			if len(share) != tt.want || share[0] < 70 || share[2] < 70 {
				t.Errorf("clients by node: %v", share)
			}
		})
	}
}

func TestLaterTriesGetMoreAnswers(t *testing.T) {
	s := newServers(t, 4)
	discover := msg(dhcpv4.MessageTypeDiscover, macA)
	for _, step := range []struct {
		what  string
		after time.Duration
		want  int
	}{
		{"the first try", 0, 1},
		{"its copy by a second relay", time.Millisecond, 1},
		{"the second try", 4 * time.Second, 2},
		{"the third", 64 * time.Second, 4},
		{"the fourth", 64 * time.Second, 4},
		{"another day", 24 * time.Hour, 1},
	} {
		s.clock.add(step.after)
		if got := s.answer(discover); len(got) != step.want {
			t.Errorf("%s: nodes %v answer, want %d", step.what, got, step.want)
		}
	}
	s.lease(macA)
	s.clock.add(5 * time.Second)
	if got := s.answer(discover); len(got) != 1 {
		t.Errorf("a new start after a lease: nodes %v answer, want one", got)
	}
}

// Once the death of the first server is known, the second try needs no more than one answer.
func TestSecondTryAfterADeath(t *testing.T) {
	s := newServers(t, 3)
	discover := msg(dhcpv4.MessageTypeDiscover, macA)
	s.nodes[s.answer(discover)[0]].State = state.Dead
	s.clock.add(4 * time.Second)
	if got := s.answer(discover); len(got) != 1 {
		t.Errorf("nodes %v answer, want one", got)
	}
}

func TestWhoAnswersAKnownClient(t *testing.T) {
	s := newServers(t, 3)
	for i := range 20 {
		s.lease(macN(i)) // from node 0
	}
	all := func(what string, want func(int) bool) {
		t.Helper()
		clear(s.turns)
		for i := range 20 {
			if got := s.answer(msg(dhcpv4.MessageTypeRequest, macN(i))); len(got) != 1 || !want(got[0]) {
				t.Errorf("%s: nodes %v answer client %d", what, got, i)
			}
		}
	}
	s.nodes[2].Blocks = []state.Block{{Network: "pods", Prefix: podsNet}}
	all("its server lives", func(n int) bool { return n == 0 })
	s.nodes[0].Drain = &state.Drain{}
	all("its server is drained", func(n int) bool { return n != 0 })
	s.nodes[0].Drain, s.nodes[0].State = nil, state.Dead
	all("its server is dead", func(n int) bool { return n != 0 })
	s.nodes[0].State = state.Alive
	s.clock.add(2 * time.Hour)
	all("its lease is over, and node 2 owns the address", func(n int) bool { return n == 2 })
}

func TestToAll(t *testing.T) {
	sc, request := newBed(t).scope, dhcpv4.MessageTypeRequest
	own := ciaddr(ip("192.0.2.10"))
	for name, tt := range map[string]struct {
		m    *dhcpv4.DHCPv4
		dst  netip.Addr
		want bool
	}{
		"discover":         {m: msg(dhcpv4.MessageTypeDiscover, macA), dst: everybody, want: true},
		"relayed discover": {m: msg(dhcpv4.MessageTypeDiscover, macA, giaddr("192.0.2.9")), dst: gateway, want: true},
		"rebinding":        {m: msg(request, macA, own), dst: everybody, want: true},
		"to the subnet":    {m: msg(dhcpv4.MessageTypeInform, macA, own), dst: ip("192.0.2.255"), want: true},
		"renewing":         {m: msg(request, macA, own), dst: gateway},
		"selecting":        {m: msg(request, macA, serverID(gateway)), dst: everybody},
		"decline":          {m: msg(dhcpv4.MessageTypeDecline, macA), dst: everybody},
	} {
		if got := toAll(tt.m, sc, tt.dst); got != tt.want {
			t.Errorf("%s: %t, want %t", name, got, tt.want)
		}
	}
}

// A node that is cut off ends a lease which another one has renewed. When they meet again, the renewal counts.
func TestRenewalOutranksExpiry(t *testing.T) {
	one := newBed(t)
	two := newBedFor(t, nodeTwo, one.clock)
	addr := one.lease(macA)
	send := func(from, to *bed) {
		for i := range state.NumBuckets {
			if _, err := to.store.Merge(from.store.Snapshot().Bucket(i), false); err != nil {
				t.Fatal(err)
			}
		}
	}
	send(one, two)
	one.clock.add(53 * time.Minute)
	if out := two.send(msg(dhcpv4.MessageTypeRequest, macA, ciaddr(addr))); out.action != actAck {
		t.Fatalf("rebinding: %s (%v)", out.action, out.err)
	}
	one.clock.add(15 * time.Minute)
	if n, err := one.leases.Sweep(t.Context()); n != 1 || err != nil {
		t.Fatalf("swept %d: %v", n, err)
	}
	send(two, one)
	if v := one.record(addr); !v.Bound() || v.Server != nodeTwo {
		t.Errorf("lease %+v, want the renewed one", v)
	}
}
