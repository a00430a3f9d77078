package forward

import (
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/local"
	"nodenet/dns/plugin/loop"
	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/needs"
)

// Clients of a testHost.
const (
	self     = "127.0.3.10" // the resolver, and the host's processes
	onBridge = "172.17.0.2"
	onPods   = "10.244.0.2" // a container of Docker
	onLAN    = "192.168.1.77"
)

// testHost has the packaged `forward`, and name servers that share a port on loopback addresses.
type testHost struct {
	*plugintest.Block
	t      *testing.T
	port   uint16
	dir    string
	docker []string
}

func newHost(t *testing.T) *testHost { return &testHost{t: t, port: needs.Port(t), dir: t.TempDir()} }

func (h *testHost) at(a string) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(a), h.port)
}

func (h *testHost) Servers() (list []netip.AddrPort) {
	for _, a := range h.docker {
		list = append(list, h.at(a))
	}
	return list
}

func (h *testHost) OnBridge(a netip.Addr) bool {
	return netip.MustParsePrefix("172.17.0.0/16").Contains(a)
}
func (h *testHost) OnNode(a netip.Addr) bool { return a.String() == onPods || a.String() == self }

// serve starts a server with names, each followed by its data. other answers the remaining queries.
func (h *testHost) serve(addr string, other func(*wire.Msg) *wire.Msg, names ...string) {
	c, err := net.ListenPacket("udp", h.at(addr).String())
	if err != nil {
		h.t.Fatal(err)
	}
	plugintest.Start(h.t, &wire.Server{PacketConn: c, Handler: wire.HandlerFunc(func(w wire.ResponseWriter, q *wire.Msg) {
		r := new(wire.Msg).SetReply(q)
		for _, line := range names {
			if name, data, _ := strings.Cut(line, " "); name+"." == q.Question[0].Name {
				r.Answer = append(r.Answer, plugintest.RR(name+". 60 IN "+data))
			}
		}
		if len(r.Answer) == 0 && q.Question[0].Name != "." {
			o := other(q)
			r.Rcode, r.Answer = o.Rcode, o.Answer
		}
		_ = w.WriteMsg(r) // a client that has given up is no failure
	})})
}

func failsWith(rcode int) func(*wire.Msg) *wire.Msg {
	return func(*wire.Msg) *wire.Msg { return plugin.Refusal(rcode) }
}

var denies = failsWith(wire.RcodeNameError)

// asksUs makes a server forward to the node, from an address.
func (h *testHost) asksUs(from string, running *atomic.Bool) func(*wire.Msg) *wire.Msg {
	return func(m *wire.Msg) *wire.Msg {
		if !running.Load() {
			return denies(m)
		}
		return h.resolve(from, "", m)
	}
}

// run starts the node. Its files list the servers of the host, and those behind systemd-resolved.
func (h *testHost) run(listed, behind string) {
	write := func(name, servers string) string {
		var text strings.Builder
		for s := range strings.FieldsSeq(servers) {
			text.WriteString("nameserver " + s + "\n")
		}
		plugintest.Write(h.t, filepath.Join(h.dir, name), text.String())
		return filepath.Join(h.dir, name)
	}
	parse := func(s *plugin.Setup, d config.Directive) plugin.Plugin {
		f := Parse(s, d).(*Forward)
		f.host = hostFiles{resolved: write("resolved", behind), port: h.port}
		return f
	}
	env := plugin.Env{ResolvConf: write("host", listed), Docker: h,
		IsOwn: func(a netip.AddrPort, _ string) bool { return a == h.at(self) }}
	h.Block = plugintest.Run(h.t, "local\nloop\nforward . /etc/resolv.conf", env,
		map[string]plugintest.ParseFunc{"forward": parse, "loop": loop.Parse, "local": local.Parse})
}

func (h *testHost) resolve(from, guest string, m *wire.Msg) *wire.Msg {
	ask := m.Question[0]
	q := &plugin.Query{Msg: m, Name: ask.Name, Type: ask.Qtype, Class: ask.Qclass, Client: h.at(from), Guest: guest}
	q.Route = forwardOf(h.Block).Route(q.Client.Addr(), netip.MustParseAddr(self))
	r, err := h.Chain(h.t.Context(), q)
	if err != nil {
		return plugin.Refusal(wire.RcodeServerFailure)
	}
	return r
}

func (h *testHost) ask(from, question string) string {
	return plugintest.Data(h.resolve(from, "", plugintest.Query(h.t, question).Msg))
}

func (h *testHost) want(from, question, want string) {
	h.t.Helper()
	if got := h.ask(from, question); got != want {
		h.t.Errorf("%s from %s: %s, want %s", question, from, got, want)
	}
}

func TestStubOfResolved(t *testing.T) {
	h := newHost(t)
	h.serve("127.0.0.53", failsWith(wire.RcodeServerFailure), "db.office.example A 192.0.2.7", "dc.corp.local A 192.0.2.8",
		"_gateway A 192.0.2.9")
	h.serve("127.0.3.1", denies, "www.example.org A 192.0.2.1", "nas A 192.0.2.2", "tv.fritz.local A 192.0.2.3")
	h.run("127.0.0.53", "127.0.3.1")
	for _, from := range []string{onBridge, onPods, onLAN, self} {
		h.want(from, "db.office.example A", "192.0.2.7")
		h.want(from, "www.example.org A", "SERVFAIL") // DNS over TLS is not bypassed when it fails
		h.want(from, "dc.corp.local A", "192.0.2.8")
		h.want(from, "_gateway A", "192.0.2.9")
		h.want(from, "nas A", "192.0.2.2")
		h.want(from, "tv.fritz.local A", "192.0.2.3")
		h.want(from, "nothing A", "NXDOMAIN")
		h.want(from, "org A", "NOERROR")
	}
	if r := h.resolve(onLAN, "guests", asking("db.office.example.", nil)); r.Rcode != wire.RcodeNameError {
		t.Errorf("a guest gets %v", r)
	}
}

// After `nodectl dns host-setup`, systemd-resolved also sends its queries to the node.
func TestStubThatQueriesTheNode(t *testing.T) {
	h := newHost(t)
	var running atomic.Bool
	h.serve("127.0.0.53", h.asksUs(self, &running), "db.office.example A 192.0.2.7")
	h.serve("127.0.3.1", denies, "www.example.org A 192.0.2.1")
	h.run("127.0.0.53", self+" 127.0.3.1")
	running.Store(true)
	h.want(onBridge, "db.office.example A", "192.0.2.7")
	h.want(onBridge, "www.example.org A", "192.0.2.1")
	h.want(onBridge, "nothing.example.org A", "NXDOMAIN")
	h.want(self, "www.example.org A", "192.0.2.1")
}

func TestLoopBehindTheStub(t *testing.T) {
	h := newHost(t)
	var running atomic.Bool
	started := make(chan struct{})
	router := h.asksUs(onLAN, &running)
	h.serve("127.0.0.53", failsWith(wire.RcodeServerFailure))
	h.serve("127.0.3.1", func(m *wire.Msg) *wire.Msg { <-started; return router(m) })
	h.serve("127.0.3.2", denies, "www.example.org A 192.0.2.1")
	h.run("127.0.0.53", "127.0.3.1 127.0.3.2")
	running.Store(true)
	close(started)
	plugintest.WaitFor(t, "the report", func() bool { return strings.Contains(h.Problems(), "sends queries back") })
	h.want(onBridge, "www.example.org A", "192.0.2.1")
}

// A local dnsmasq has names that the second server lacks.
func TestServersOfTheHostKeepTheirOrder(t *testing.T) {
	h := newHost(t)
	h.serve("127.0.3.1", denies, "git.office.example A 192.0.2.7")
	h.serve("127.0.3.2", denies)
	h.run("127.0.3.1 127.0.3.2", "")
	for range 40 {
		h.want(onBridge, "git.office.example A", "192.0.2.7")
	}
}

func TestServersOfDocker(t *testing.T) {
	for listed, ofHost := range map[string]string{"127.0.3.1": "192.0.2.7", self + " 127.0.3.1": "NXDOMAIN"} {
		h := newHost(t)
		h.serve("127.0.3.1", denies, "ads.example.org A 192.0.2.1")
		h.serve("127.0.3.2", denies, "db.office.example A 192.0.2.7")
		h.serve("127.0.3.3", denies, "ads.example.org A 192.0.2.1")
		h.docker = []string{"127.0.3.2", "127.0.3.3"}
		h.run(listed, "")
		for _, from := range []string{onBridge, onPods} {
			h.want(from, "db.office.example A", "192.0.2.7")
			h.want(from, "ads.example.org A", "NXDOMAIN")
		}
		h.want(onLAN, "db.office.example A", "NXDOMAIN")
		h.want(onLAN, "ads.example.org A", "192.0.2.1")
		h.want(self, "db.office.example A", ofHost) // a container on the host's network, unless the host uses the node
	}
}

func TestPrivateNamesOnBridges(t *testing.T) {
	h := newHost(t)
	h.serve("127.0.3.1", denies, "7.1.168.192.in-addr.arpa PTR nas.lan.", "x.onion A 192.0.2.1")
	h.run("127.0.3.1", "")
	h.want(onBridge, "7.1.168.192.in-addr.arpa PTR", "nas.lan.")
	h.want(onLAN, "7.1.168.192.in-addr.arpa PTR", "NXDOMAIN")
	h.want(onBridge, "1.0.0.127.in-addr.arpa PTR", "localhost.")
	h.want(onBridge, "x.onion A", "NXDOMAIN")
}

// Docker's former server is a container behind a published port. It starts after the node, and forwards to it.
func TestServerOfDockerThatQueriesTheNode(t *testing.T) {
	h := newHost(t)
	h.serve("127.0.3.1", denies, "www.example.org A 192.0.2.1")
	h.docker = []string{"127.0.3.2"}
	h.run("127.0.3.1", "")
	plugintest.WaitFor(t, "the notice", func() bool {
		h.ask(onBridge, "www.example.org A")
		return strings.Contains(h.Problems(), "a name server of Docker's containers")
	})
	h.want(onBridge, "www.example.org A", "SERVFAIL") // the host's servers are no fallback

	var running atomic.Bool
	running.Store(true)
	h.serve("127.0.3.2", h.asksUs("172.17.0.53", &running), "db.office.example A 192.0.2.7")
	former := forwardOf(h.Block).routes.Load().docker[0]
	plugintest.WaitFor(t, "the loop test", func() bool { return former.echo.Load() != nil && h.Problems() == "" })
	h.want(onBridge, "www.example.org A", "192.0.2.1")
	h.want(onBridge, "db.office.example A", "192.0.2.7")
}

// The order gives no reason to wait longer for the only server.
func TestOnlyServerIsLateSoon(t *testing.T) {
	h := newHost(t)
	h.run("127.0.3.1", "")
	f := forwardOf(h.Block)
	r := race{f: f, list: *f.upstreams.Load()}
	if got := r.patience(r.list[0]); got >= longestWait {
		t.Errorf("late after %s", got)
	}
}
