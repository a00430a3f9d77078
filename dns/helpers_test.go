package dns

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"

	wire "github.com/miekg/dns"
	"go.uber.org/goleak"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/needs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Addresses: nodes 192.168.1.11-13, pods 10.244.0.0/16, VIPs 10.96.0.0/12,
// a local network 172.30.0.0/24, IPv6 2001:db8::/32.
func addr(s string) netip.Addr { return netip.MustParseAddr(s) }

// servers parses server blocks with the real configuration parser.
func servers(t testing.TB, text string) []config.Server {
	t.Helper()
	env := config.Env{Hostname: "node1", LookupEnv: func(string) (string, bool) { return "", false }}
	c, err := config.Parse("Nodefile", strings.NewReader(text), env)
	if err != nil {
		t.Fatalf("parse Nodefile: %v", err)
	}
	return c.Servers
}

// testView is a small cluster with one of everything.
func testView() *state.View {
	const n1, n2 = state.NodeID("n1"), state.NodeID("n2")
	port := func(name, proto string, p uint16) spec.ServicePort {
		return spec.ServicePort{Name: name, Protocol: proto, Port: p}
	}
	backend := func(a string, ready bool, host string, targets ...uint16) state.BackendOf {
		return state.BackendOf{Addr: addr(a), Targets: targets, Hostname: host, Ready: ready}
	}
	endpoint := func(ns, name, network string, owner state.NodeID, serving bool, addrs ...string) *state.EndpointView {
		e := &state.EndpointView{Endpoint: new(state.Endpoint), Owner: owner, Serving: serving}
		e.ID, e.Namespace, e.Name, e.Network = ns+"."+name+"."+addrs[0], ns, name, network
		for _, a := range addrs {
			e.Addrs = append(e.Addrs, addr(a))
		}
		return e
	}
	aliased := endpoint("apps", "Cache-1", "pods", n1, true, "10.244.1.9", "2001:db8:1::9")
	aliased.Aliases = []string{"redis"}
	lease := endpoint("default", "printer.lan", "pods", n2, true, "10.244.2.77")
	lease.Lease = true
	return state.NewView(state.View{
		Rev: 7, Self: n1,
		Nodes: []state.NodeView{
			{ID: n1, Node: state.Node{Name: "node1", Advertise: addr("192.168.1.11")}, State: state.Alive, Self: true},
			{ID: n2, Node: state.Node{Name: "Node2", Advertise: addr("192.168.1.12")}, State: state.Alive},
			{ID: "n3", Node: state.Node{Name: "node3", Advertise: addr("192.168.1.13")}, State: state.Dead,
				Verdict: state.Verdict{Standing: state.Withdrawn}},
		},
		Networks: []state.NetworkView{
			{Network: spec.Network{Name: "local", Prefix: netip.MustParsePrefix("172.30.0.0/24"),
				Overlay: spec.OverlayNone}},
			{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"),
				Overlay: spec.OverlayVXLAN}},
		},
		Names: []spec.Name{
			{Name: "eat.web-server", Type: "CNAME", Target: "food.web-server"},
			{Name: "food.web-server", Type: "A", Target: "192.168.1.10"},
			{Name: "food.web-server", Type: "AAAA", Target: "2001:db8::10"},
			{Name: "hungry.web-server", Type: "CNAME", Target: "food.web-server"},
			{Name: "shop.cluster.local", Type: "CNAME", Target: "web-service.apps.svc.cluster.local"},
			{Name: "web-service.apps.svc.cluster.local", Type: "A", Target: "192.0.2.1"},
			{Name: "web-service.apps.svc.cluster.local", Type: "CNAME", Target: "evil.example"},
		},
	}, []*state.EndpointView{
		endpoint("default", "here", "local", n1, true, "172.30.0.2"),
		endpoint("default", "there", "local", n2, true, "172.30.0.2"),
		endpoint("default", "", "pods", n1, true, "10.244.1.5"),
		aliased,
		endpoint("apps", "sick", "pods", n1, false, "10.244.1.10"),
		endpoint("apps", "", "pods", n2, true, "10.244.2.5"),
		lease,
	}, []*state.ServiceView{
		{
			Service: spec.Service{Namespace: "apps", Name: "web-service",
				Ports: []spec.ServicePort{port("http", "tcp", 80), port("", "udp", 443)}},
			VIP: addr("10.107.37.188"),
			Backends: []state.BackendOf{
				backend("10.244.1.9", true, "", 8080, 8443), backend("10.244.1.10", false, "", 8080,
					8443), backend("10.244.2.5", true, "", 8080, 0),
			},
		},
		{Service: spec.Service{Namespace: "apps", Name: "outside", External: "Target.Example.Org"}},
		{Service: spec.Service{Namespace: "apps", Name: "inside", External: "web-service.apps.svc.cluster.local"}},
		{Service: spec.Service{Namespace: "apps", Name: "lost", External: "nothing.apps.svc.cluster.local"}},
		{Service: spec.Service{Namespace: "apps", Name: "selfish", External: "selfish.apps.svc.cluster.local"}},
		{Service: spec.Service{Namespace: "apps", Name: "waiting",
			Ports: []spec.ServicePort{port("http", "tcp", 80)}}},
		{
			Service: spec.Service{Namespace: "apps", Name: "asleep", Headless: true,
				Ports: []spec.ServicePort{port("http", "tcp", 80)}},
			Backends: []state.BackendOf{backend("10.244.1.10", false, "", 80)},
		},
		{
			Service: spec.Service{Namespace: "data", Name: "db", Headless: true,
				Ports: []spec.ServicePort{port("mysql", "tcp", 3306), port("metrics", "tcp", 9104)}},
			Backends: []state.BackendOf{
				backend("10.244.1.20", true, "db-0", 3306, 9104), backend("10.244.2.20", true, "DB-1", 3307, 0),
				backend("2001:db8:1::20", true, "", 3306, 9104), backend("10.244.2.21", false, "db-2", 3306, 9104),
			},
		},
		{
			Service: spec.Service{Namespace: "default", Name: "six",
				Ports: []spec.ServicePort{port("dns", "udp", 53)}},
			VIP6: addr("2001:db8:96::1"),
		},
	})
}

// running starts a server and waits until it has taken over the view (nil:
// none). It stops with the test.
func running(t testing.TB, o Options, v *state.View, addrs ...netip.Addr) *Server {
	t.Helper()
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	return start(t, s, v, addrs...)
}

// start is running for a server that the test has made itself.
func start(t testing.TB, s *Server, v *state.View, addrs ...netip.Addr) *Server {
	t.Helper()
	launch(t, s, v, addrs...)
	// Until it has read its file, `hosts` holds every name, and keeps questions from the packed path and the cache.
	unread := func(p plugin.Named) bool {
		h, ok := p.Plugin.(plugin.Holder)
		return ok && p.Name == "hosts" && h.Holds("in-no-file.invalid.")
	}
	for _, b := range s.live.Load().blocks {
		waitFor(t, "hosts files to be read", func() bool { return !slices.ContainsFunc(b.plugins, unread) })
	}
	return s
}

// launch is start without the wait for files.
func launch(t testing.TB, s *Server, v *state.View, addrs ...netip.Addr) {
	t.Helper()
	s.loop.Set(0, desired{addrs: addrs})
	if v != nil {
		s.Set(v, addrs)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	waitFor(t, "the server to run", func() bool {
		st := s.Status()
		return s.running.Load() && (v == nil || st.Applied == v.Rev) && len(st.Listening) >= len(addrs)
	})
}

// setView and setAddrs replace a part of what a server was given.
func setView(s *Server, v *state.View) { s.Set(v, s.loop.Desired().addrs) }

func setAddrs(s *Server, addrs ...netip.Addr) {
	if v := s.loop.Desired().view; v != nil {
		s.Set(v, addrs)
		return
	}
	s.loop.Set(0, desired{addrs: addrs})
}

var client = netip.MustParseAddrPort("10.244.1.5:40000")

// ask sends a question through the chain.
func ask(t testing.TB, s *Server, name, qtype string) *wire.Msg {
	t.Helper()
	m := new(wire.Msg)
	m.SetQuestion(wire.Fqdn(name), wire.StringToType[qtype])
	return send(t, s, m)
}

func send(t testing.TB, s *Server, m *wire.Msg) *wire.Msg {
	t.Helper()
	r, err := s.Query(context.Background(), m, client, false, nil)
	if err != nil {
		t.Fatalf("query %v: %v", m.Question, err)
	}
	return r
}

// answerPacket returns the last packet of an answer; nil: there is none.
func (s *Server) answerPacket(ctx context.Context, t *table, b []byte, from netip.AddrPort, proto string) (out []byte) {
	s.serve(ctx, t, b, from, proto, func(b []byte) { out = b })
	return out
}

// sendPacket returns the answer to a message as it is on the wire; nil: there is none.
func sendPacket(t testing.TB, s *Server, m *wire.Msg) *wire.Msg {
	t.Helper()
	b, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	if b = s.answerPacket(t.Context(), s.live.Load().main, b, client, "udp"); b == nil {
		return nil
	}
	r := new(wire.Msg)
	if err := r.Unpack(b); err != nil {
		t.Fatal(err)
	}
	return r
}

// render writes a reply as text: rcode and flags, then the records of each
// section, sorted.
func render(r *wire.Msg) string {
	var b strings.Builder
	b.WriteString(wire.RcodeToString[r.Rcode])
	for _, f := range []struct {
		set  bool
		name string
	}{{r.Authoritative, "aa"}, {r.Truncated, "tc"}, {r.RecursionAvailable, "ra"}, {r.AuthenticatedData, "ad"}} {
		if f.set {
			b.WriteString(" " + f.name)
		}
	}
	b.WriteByte('\n')
	for _, sec := range []struct {
		name string
		rrs  []wire.RR
	}{{"", r.Answer}, {"authority ", r.Ns}, {"additional ", r.Extra}} {
		var lines []string
		for _, rr := range sec.rrs {
			lines = append(lines, sec.name+strings.Join(strings.Fields(rr.String()), " ")+"\n")
		}
		slices.Sort(lines)
		b.WriteString(strings.Join(lines, ""))
	}
	return b.String()
}

// Names of what tests of all directives share.
var (
	newUpstream, says, fails, silent = plugintest.NewUpstream, plugintest.Says, plugintest.Fails, plugintest.Silent
	rr, answers                      = plugintest.RR, plugintest.Data
	waitFor, certificate             = plugintest.WaitFor, plugintest.Certificate
)

func freePort(t testing.TB) int { return int(needs.Port(t)) }
