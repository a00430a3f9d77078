package placement

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

var routedAddr = netip.MustParseAddr("198.51.100.1")

// routedSite is a cluster as n0 sees it. Each node has a BGP session, and a ready backend of one service.
type routedSite struct {
	state.View
	web  state.ServiceView
	more []*state.ServiceView
}

func newRoutedSite(nodes int) *routedSite {
	s := &routedSite{View: state.View{Self: "n0"}}
	s.web.Service = spec.Service{Namespace: "default", Name: "web", Addresses: []netip.Addr{routedAddr}}
	for i := range nodes {
		name := fmt.Sprint("n", i)
		s.Nodes = append(s.Nodes, state.NodeView{ID: state.NodeID(name), Self: i == 0, State: state.Alive, Node: state.Node{Name: name,
			Speaker: &state.Speaker{Addrs: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}, Up4: true}}})
		s.web.Backends = append(s.web.Backends,
			state.BackendOf{Node: state.NodeID(name), Addr: netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i), 2}), Ready: true})
	}
	return s
}

func (s *routedSite) view() *state.View { return state.NewView(s.View, nil, append(s.more, &s.web)) }

// penalize gives a node a confirmed fault, in a cluster whose elections know it.
func (s *routedSite) penalize(n *state.NodeView, kind state.FaultKind) {
	n.Fitness.Checks = append(n.Fitness.Checks, state.FitnessCheck{Kind: kind, Penalty: state.PenaltyConfirmed})
	for i := range s.Nodes {
		s.Nodes[i].Features = state.Features()
	}
}

// change applies words such as "local" or "drained:02", where the digits are nodes.
func (s *routedSite) change(text string) {
	for word := range strings.FieldsSeq(text) {
		what, nodes, _ := strings.Cut(word, ":")
		for at, digit := range nodes {
			n, b := &s.Nodes[digit-'0'], &s.web.Backends[digit-'0']
			map[string]func(){
				"dead":       func() { n.State = state.Dead },
				"stalled":    func() { n.Verdict.Standing = state.Silent },
				"drained":    func() { n.Drain, b.OnDrained = &state.Drain{At: spec.Time(at + 1)}, n.ID },
				"unfit":      func() { n.Unfit = state.RoleService },
				"no-gateway": func() { s.penalize(n, state.FaultGateway) },
				"lossy":      func() { s.penalize(n, state.FaultLoss) },
				"no-session": func() { n.Speaker.Up4 = false },
				"no-bgp":     func() { n.Speaker = nil },
				"stopping":   func() { b.Ready, b.Draining = false, true },
				"failed":     func() { b.Ready = false },
				"ipv6":       func() { b.Addr = netip.MustParseAddr("fd00::2") },
				"lan":        func() { n.LANs = []state.LAN{{Addr: netip.MustParsePrefix("198.51.100.9/24")}} },
				"owns":       func() { n.Advertise = routedAddr },
				"ingress":    func() { n.Web = &state.WebEntry{Addrs: []state.WebAddress{{Addr: routedAddr}}} },
				"silent":     func() { n.Web.Down = true },
			}[what]()
		}
		switch what {
		case "local":
			s.web.Outside = spec.PolicyLocal
		case "announce":
			s.web.Announce = true
		case "ingress":
			s.web.Addresses, s.Ingress = nil, []*spec.IngressRoute{{Service: "web.default"}}
		case "shared":
			s.more = []*state.ServiceView{&newRoutedSite(len(s.Nodes)).web}
			s.more[0].Name = "mail"
		}
	}
}

func TestNodesThatAttractAnAddress(t *testing.T) {
	for name, c := range map[string]struct{ change, want, why string }{
		"all":                                     {"", "bgp [n0 n1 n2]", ""},
		"dead and stalled nodes":                  {"dead:1 stalled:2", "bgp [n0]", ""},
		"backends elsewhere":                      {"failed:01", "bgp [n0 n1 n2]", ""},
		"no backend (cilium#40717)":               {"failed:012", "bgp []", "no backend"},
		"backends of another IP version":          {"ipv6:012", "bgp []", "IP version"},
		"outside local":                           {"local failed:0", "bgp [n1 n2]", "outside local"},
		"last local backend stops (cilium#32487)": {"local stopping:0", "bgp [n1 n2]", "outside local"},
		"all backends stop":                       {"local failed:0 stopping:12", "bgp [n1 n2]", "outside local"},
		"local backend on a node without BGP":     {"local failed:01 no-bgp:2", "bgp []", "no live node"},
		"one of two services is local":            {"local shared failed:0", "bgp [n1 n2]", "outside local"},
		"drained":                                 {"drained:0 stopping:0", "bgp [n1 n2]", "drained"},
		"all drained":                             {"drained:021", "bgp [n1]", "drained"},
		"drained with the last ready backend":     {"local drained:0 stopping:12", "bgp [n0]", ""},
		"drained with the last session":           {"drained:0 no-session:12", "bgp [n0]", ""},
		"no session":                              {"no-session:0", "bgp [n1 n2]", "no BGP session"},
		"unfit":                                   {"unfit:0", "bgp [n1 n2]", "failing"},
		"no gateway":                              {"no-gateway:0", "bgp [n1 n2]", "cannot reach its gateway"},
		"no node has a gateway":                   {"no-gateway:012", "bgp [n0 n1 n2]", ""},
		"only a drained node has a gateway":       {"no-gateway:01 drained:2", "bgp [n2]", "gateway"},
		"lossy":                                   {"lossy:0", "bgp [n1 n2]", "loses packets"},
		"lossy with the only local backend":       {"local shared lossy:0 failed:12", "bgp [n0]", ""},
		"ARP without a gateway":                   {"lan:01 announce no-gateway:0", "arp [n1]", "gateway"},
		"all unfit":                               {"unfit:012", "bgp [n0 n1 n2]", ""},
		"cut off with a backend":                  {"dead:12", "bgp [n0]", ""},
		"cut off without a backend":               {"dead:12 failed:0", "bgp []", "reaches no"},
		"ingress":                                 {"ingress:01 failed:012", "bgp [n0 n1]", ""},
		"silent ingress":                          {"ingress:01 silent:0", "bgp [n1]", "failing"},
		"ingress cut off with a backend":          {"ingress:012 dead:12", "bgp [n0]", ""},
		"ingress cut off without a backend":       {"ingress:012 dead:12 failed:0", "bgp []", "no more than half"},
		"no BGP":                                  {"no-bgp:012", "static []", ""},
		"may be a machine of a LAN":               {"lan:1", "static []", ""},
		"ARP":                                     {"lan:01 announce local failed:0", "arp [n1]", "outside local"},
		"a node's own":                            {"owns:1", "", ""},
	} {
		s := newRoutedSite(3)
		s.change(c.change)
		v := s.view()
		var got, why string
		for _, a := range Attracted(v, &v.Nodes[0]) {
			got, why = fmt.Sprintf("%s %s", a.Method, slices.Sorted(slices.Values(a.Nodes))), WhyWithdrawn(v, &v.Nodes[0], &a)
		}
		if got != c.want || !strings.Contains(why, c.why) || c.why == "" && why != "" {
			t.Errorf("%s: %q because %q, want %q because %q", name, got, why, c.want, c.why)
		}
	}
}

func TestDrainReplacesOneOfFourNextHops(t *testing.T) {
	s := newRoutedSite(9)
	before := ExternalAddrs(s.view())[0].Nodes
	s.change("drained:" + string(before[0][1:]))
	after := ExternalAddrs(s.view())[0].Nodes
	if len(before) != MaxNextHops || len(after) != MaxNextHops || !slices.Equal(before[1:], after[:MaxNextHops-1]) {
		t.Errorf("%v, then %v", before, after)
	}
}

func TestPrefixesOfADrainedNode(t *testing.T) {
	s := newRoutedSite(2)
	s.change("drained:0")
	s.web.Addresses = nil
	self := &s.Nodes[0]
	for i, nw := range []spec.Network{{Name: "db", Internal: true}, {Name: "lan", Overlay: spec.OverlayLAN},
		{Name: "local", Overlay: spec.OverlayNone}, {Name: "pods", Prefix6: netip.MustParsePrefix("fd00::/112")},
		{Name: "unnamed"}} {
		nw.Prefix = netip.MustParsePrefix(fmt.Sprintf("10.%d.0.0/16", i))
		s.Networks = append(s.Networks, state.NetworkView{Network: nw})
		self.Blocks = append(self.Blocks, state.Block{Network: nw.Name, Prefix: netip.PrefixFrom(nw.Prefix.Addr(), 24)})
	}
	self.Speaker.Networks = []string{"db", "lan", "local", "pods"}
	for i := range s.Nodes {
		s.Nodes[i].Speaker.Services, s.Nodes[i].ServiceRange = true, netip.MustParsePrefix("10.96.0.0/12")
	}
	var got []string
	for _, a := range Attracted(s.view(), self) {
		got = append(got, fmt.Sprintf("%s %s %s", a.Kind, a.Prefix, a.Nodes))
	}
	want := []string{"pod-cidr 10.3.0.0/24 [n0]", "service-range 10.96.0.0/12 [n1]", "pod-cidr fd00::/120 [n0]"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// BenchmarkAttracted plans 100 addresses for 1000 nodes.
func BenchmarkAttracted(b *testing.B) {
	s := newRoutedSite(1000)
	s.web.Backends = s.web.Backends[:10]
	for a := routedAddr.Next(); len(s.web.Addresses) < 100; a = a.Next() {
		s.web.Addresses = append(s.web.Addresses, a)
	}
	v := s.view()
	for b.Loop() {
		Attracted(v, &v.Nodes[0])
	}
}
