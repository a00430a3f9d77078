package announce

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
	"nodenet/spec"
)

// nodeN is node i of a LAN 192.0.2.0/24 (and 2001:db8::/64): 192.0.2.i,
// Ethernet address 02:…:i.
func nodeN(i int) state.NodeView {
	return state.NodeView{
		ID: idN(i), State: state.Alive,
		Node: state.Node{Name: fmt.Sprintf("node%d", i), LANs: lansN(i)},
	}
}

func idN(i int) state.NodeID  { return state.NodeID(fmt.Sprintf("%032x", i)) }
func macN(i int) neighbor.MAC { return neighbor.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)} }

func addrN(i int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}) }

func lansN(i int) []state.LAN {
	mac := macN(i)
	six := netip.MustParseAddr("2001:db8::").As16()
	six[15] = byte(i)
	return []state.LAN{
		{Addr: netip.PrefixFrom(addrN(i), 24), MAC: mac[:]},
		{Addr: netip.PrefixFrom(netip.AddrFrom16(six), 64), MAC: mac[:]},
	}
}

// svc is a service that announces addresses.
func svc(name string, addrs ...netip.Addr) *state.ServiceView {
	return &state.ServiceView{Service: spec.Service{Namespace: "default", Name: name, Announce: true, Addresses: addrs}}
}

func viewOf(self int, nodes []state.NodeView, services ...*state.ServiceView) *state.View {
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i].Self = nodes[i].ID == idN(self)
	}
	return state.NewView(state.View{Rev: 1, Self: idN(self), Nodes: nodes}, nil, services)
}

func nodes(n int) []state.NodeView {
	var out []state.NodeView
	for i := 1; i <= n; i++ {
		out = append(out, nodeN(i))
	}
	return out
}

// owner returns who has the first address of a view, by name, or why nobody.
func owner(v *state.View) string {
	p := Elect(v)
	if len(p.Addrs) == 0 {
		return "none"
	}
	if p.Addrs[0].Owner == "" {
		return p.Addrs[0].Why
	}
	return p.Addrs[0].Name
}

// TestOwners pins what is elected: nodes of different versions must agree, so
// a change here is a change of the protocol.
func TestOwners(t *testing.T) {
	var got []string
	v := viewOf(1, nodes(5), svc("web", addrN(200), addrN(201), addrN(202), addrN(203), addrN(204), netip.MustParseAddr("2001:db8::200")))
	for _, a := range Elect(v).Addrs {
		line := a.Addr.String()
		for _, c := range a.Order {
			line += " " + strings.TrimLeft(string(c.Node), "0")
		}
		got = append(got, line)
	}
	want := []string{
		"192.0.2.200 4 2 1 3 5",
		"192.0.2.201 4 5 2 1 3",
		"192.0.2.202 2 3 1 4 5",
		"192.0.2.203 3 1 4 5 2",
		"192.0.2.204 5 2 3 4 1",
		"2001:db8::200 4 2 5 1 3",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("order of candidates (-want +got):\n%s", diff)
	}
}

func TestElection(t *testing.T) {
	first := func(n int) int { // the node that has 192.0.2.200 among n when all are well
		p := Elect(viewOf(1, nodes(n), svc("web", addrN(200))))
		var i int
		fmt.Sscanf(string(p.Addrs[0].Owner), "%x", &i)
		return i
	}(3)
	second := func() string {
		list := nodes(3)
		list[first-1].State = state.Dead
		return owner(viewOf(first%3+1, list, svc("web", addrN(200))))
	}()
	self := first%3 + 1 // who looks
	name := fmt.Sprintf("node%d", first)
	backend := func(s *state.ServiceView, node int, ready bool) *state.ServiceView {
		s.Outside = spec.PolicyLocal
		s.Backends = append(s.Backends, state.BackendOf{Addr: addrN(50 + node), Node: idN(node), Ready: ready})
		return s
	}
	remote := func(node int) *state.ServiceView {
		s := backend(svc("web", addrN(200)), node, true)
		s.Outside = spec.PolicyAll
		return s
	}
	withdrawn := func(node int) *state.ServiceView {
		s := remote(node)
		s.Backends[0].Ready = false
		return s
	}
	selecting := svc("web", addrN(200))
	selecting.Selector = map[string]string{"app": "web"}
	allDead := func(n []state.NodeView) {
		for i := range n {
			n[i].State = state.Dead
		}
	}
	for _, tt := range []struct {
		name     string
		change   func(n []state.NodeView)
		services []*state.ServiceView
		want     string
	}{
		{"all well", nil, []*state.ServiceView{svc("web", addrN(200))}, name},
		{"suspect stays", func(n []state.NodeView) { n[first-1].State = state.Suspect }, []*state.ServiceView{svc("web", addrN(200))}, name},
		{"dead is out while answers still hold", func(n []state.NodeView) { n[first-1].State = state.Dead }, []*state.ServiceView{svc("web", addrN(200))}, second},
		{"not heard of yet", func(n []state.NodeView) { n[first-1].State = state.Unknown }, []*state.ServiceView{svc("web", addrN(200))}, second},
		{"flapping comes last", func(n []state.NodeView) { n[first-1].Verdict.Standing = state.Flapping }, []*state.ServiceView{svc("web", addrN(200))}, second},
		{"all flap", func(n []state.NodeView) {
			for i := range n {
				if i != self-1 {
					n[i].Verdict.Standing = state.Flapping
				}
			}
		}, []*state.ServiceView{svc("web", addrN(200))}, fmt.Sprintf("node%d", self)},
		{"refused", func(n []state.NodeView) { n[first-1].Verdict.Standing = state.Refused }, []*state.ServiceView{svc("web", addrN(200))}, second},
		{"leaving", func(n []state.NodeView) { n[first-1].Left = true }, []*state.ServiceView{svc("web", addrN(200))}, second},
		{"this node lost its peers", func(n []state.NodeView) {
			for i := range n {
				n[i].State = state.Dead
			}
		}, []*state.ServiceView{remote(self%3 + 1)}, "this node reaches no ready backend, and no other node on the LAN is alive"},
		{"this node lost its peers, and has a backend", func(n []state.NodeView) {
			for i := range n {
				n[i].State = state.Dead
			}
		}, []*state.ServiceView{remote(self)}, fmt.Sprintf("node%d", self)},
		{"this node is alone, and has withdrawn the backend", allDead, []*state.ServiceView{withdrawn(self%3 + 1)},
			"this node reaches no ready backend, and no other node on the LAN is alive"},
		{"this node is alone, and knows no backend", allDead, []*state.ServiceView{selecting},
			"this node reaches no ready backend, and no other node on the LAN is alive"},
		{"the majority has withdrawn the backend", func(n []state.NodeView) { n[first-1].State = state.Dead },
			[]*state.ServiceView{withdrawn(first)},
			"no live node reaches a ready backend: the address is left to nodes that gossip does not reach"},
		{"the backend fails on a living node", nil, []*state.ServiceView{withdrawn(first)}, name},
		{"link without carrier", func(n []state.NodeView) { n[first-1].LANs = nil }, []*state.ServiceView{svc("web", addrN(200))}, second},
		{"nobody on the LAN", nil, []*state.ServiceView{svc("web", netip.MustParseAddr("198.51.100.1"))},
			"no node has an interface on its LAN: remove `announce` if it is routed, or connect a node to that LAN"},
		{"a node's own address", nil, []*state.ServiceView{svc("web", addrN(2))}, "node node2 has it on an interface and answers for it: remove `announce`"},
		{"the LAN's broadcast address", nil, []*state.ServiceView{svc("web", addrN(255))},
			"no node has an interface on its LAN: remove `announce` if it is routed, or connect a node to that LAN"},
		{"not announced", nil, []*state.ServiceView{{Service: spec.Service{Name: "web", Addresses: []netip.Addr{addrN(200)}}}}, "none"},
		{"local backend", nil, []*state.ServiceView{backend(svc("web", addrN(200)), self, true)}, fmt.Sprintf("node%d", self)},
		{"no local backend is ready", nil, []*state.ServiceView{backend(svc("web", addrN(200)), self, false)},
			"no live node on its LAN has a ready backend, and the service requires local ones"},
		{"most local backends", nil, []*state.ServiceView{
			backend(backend(svc("web", addrN(200)), self, true), first, true), backend(svc("mail", addrN(200)), self, true),
		}, fmt.Sprintf("node%d", self)},
		{"another service with the address takes any node", nil, []*state.ServiceView{
			backend(svc("web", addrN(200)), self, false), svc("mail", addrN(200)),
		}, name},
	} {
		t.Run(tt.name, func(t *testing.T) {
			list := nodes(3)
			if tt.change != nil {
				tt.change(list)
			}
			if got := owner(viewOf(self, list, tt.services...)); got != tt.want {
				t.Errorf("owner %q, want %q", got, tt.want)
			}
		})
	}
}

// owners maps each address to its owner.
func owners(p *Plan) map[netip.Addr]state.NodeID {
	out := map[netip.Addr]state.NodeID{}
	for _, a := range p.Addrs {
		out[a.Addr] = a.Owner
	}
	return out
}

func manyAddrs(n int) []netip.Addr {
	var out []netip.Addr
	a := netip.MustParseAddr("2001:db8::1:0")
	for range n {
		out = append(out, a)
		a = a.Next()
	}
	return out
}

// TestBalance: no node has far more than its share.
func TestBalance(t *testing.T) {
	for _, n := range []int{2, 3, 10, 50} {
		const each = 200
		count := map[state.NodeID]int{}
		for _, id := range owners(Elect(viewOf(1, nodes(n), svc("web", manyAddrs(n*each)...)))) {
			count[id]++
		}
		for i := 1; i <= n; i++ {
			// The standard deviation is √200 ≈ 14.
			if c := count[idN(i)]; c < each-5*14 || c > each+5*14 {
				t.Errorf("of %d nodes node%d has %d of %d addresses, its share is %d", n, i, c, n*each, each)
			}
		}
	}
}

// TestEveryNodeElectsTheSame, and what changes moves only what it must.
func TestElectionProperties(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.IntRange(2, 12).Draw(rt, "nodes")
		list := nodes(n)
		for i := range list {
			list[i].State = rapid.SampledFrom([]state.Liveness{state.Alive, state.Alive, state.Suspect, state.Dead, state.Unknown}).Draw(rt, "state")
			if rapid.IntRange(0, 9).Draw(rt, "flapping") == 0 {
				list[i].Verdict.Standing = state.Flapping
			}
		}
		s := svc("web", manyAddrs(40)...)
		var living []int
		for i := range list {
			if list[i].State == state.Alive || list[i].State == state.Suspect {
				living = append(living, i+1)
			}
		}
		if len(living) < 2 {
			rt.Skip("nobody to compare")
		}
		flapping := func(i int) bool { return list[i-1].Flapping() }
		living = slices.DeleteFunc(living, flapping) // who flaps does not know it
		if len(living) < 2 {
			rt.Skip("nobody to compare")
		}
		self := rapid.SampledFrom(living).Draw(rt, "self")
		before := owners(Elect(viewOf(self, list, s)))
		for _, other := range living {
			if !maps.Equal(before, owners(Elect(viewOf(other, list, s)))) {
				rt.Fatalf("node%d and node%d elect differently", self, other)
			}
		}
		// One dies: only what it had moves.
		dies := rapid.SampledFrom(living).Filter(func(i int) bool { return i != self }).Draw(rt, "dies")
		list[dies-1].State = state.Dead
		after := owners(Elect(viewOf(self, list, s)))
		for a, was := range before {
			if is := after[a]; is != was && was != idN(dies) || is == idN(dies) {
				rt.Fatalf("node%d died and %s went from %s to %s", dies, a, was.Short(), is.Short())
			}
		}
		// It comes back: all is as before.
		list[dies-1].State = state.Alive
		if !maps.Equal(before, owners(Elect(viewOf(self, list, s)))) {
			rt.Fatal("after its return addresses are elsewhere than before")
		}
	})
}

// BenchmarkElect is what a change of a node costs where 200 of 10 000 services
// are announced on a LAN of 300 nodes.
func BenchmarkElect(b *testing.B) {
	var services []*state.ServiceView
	for i, a := range manyAddrs(10000) {
		s := svc(fmt.Sprintf("web%d", i), a)
		s.Announce = i%50 == 0
		services = append(services, s)
	}
	v := viewOf(1, nodes(300), services...)
	for b.Loop() {
		Elect(v)
	}
}
