package forward

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/loop"
	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/needs"
)

// running runs the directives of a server block.
func running(t testing.TB, text string) *plugintest.Block { return runningIn(t, text, plugin.Env{}) }

func runningIn(t testing.TB, text string, env plugin.Env) *plugintest.Block {
	t.Helper()
	if rest, ok := strings.CutPrefix(text, ". {"); ok {
		text = strings.TrimSuffix(strings.TrimSpace(rest), "}")
	}
	return plugintest.Run(t, text, env, map[string]plugintest.ParseFunc{"forward": Parse, "loop": loop.Parse})
}

func forwarding(t testing.TB, options string, ups ...*plugintest.Upstream) *plugintest.Block {
	t.Helper()
	var to []string
	for _, u := range ups {
		to = append(to, u.Addr.String())
	}
	return running(t, fmt.Sprintf("forward . %s {\n policy sequential\n%s\n }", strings.Join(to, " "), options))
}

func forwardOf(b *plugintest.Block) *Forward {
	return b.Plugins[len(b.Plugins)-1].Plugin.(*Forward)
}

func ask(t testing.TB, b *plugintest.Block, name, qtype string) *wire.Msg {
	t.Helper()
	return b.Ask(t, name+" "+qtype)
}

func send(t testing.TB, b *plugintest.Block, m *wire.Msg) *wire.Msg { return b.Send(t.Context(), m) }

func asking(name string, change func(*wire.Msg)) *wire.Msg {
	m := new(wire.Msg)
	m.SetQuestion(name, wire.TypeA)
	if change != nil {
		change(m)
	}
	return m
}

func TestForwardFailover(t *testing.T) {
	t.Parallel() // most of it is waiting
	for name, bad := range map[string]func(*wire.Msg, bool) bool{
		"silent":   plugintest.Silent,
		"SERVFAIL": plugintest.Fails(wire.RcodeServerFailure), "REFUSED": plugintest.Fails(wire.RcodeRefused),
	} {
		t.Run(name, func(t *testing.T) {
			first, second := plugintest.NewUpstream(t, bad), plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
			s := forwarding(t, "", first, second)
			r := ask(t, s, "example.org", "A")
			if plugintest.Data(r) != "192.0.2.7" || r.Authoritative {
				t.Errorf("reply %v", r)
			}
			if second.UDP.Load() != 1 {
				t.Errorf("second upstream got %d queries", second.UDP.Load())
			}
		})
	}
	t.Run("all say SERVFAIL", func(t *testing.T) {
		s := forwarding(t, "", plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeServerFailure)),
			plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeServerFailure)))
		if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "SERVFAIL" {
			t.Errorf("reply %s", got)
		}
	})
	t.Run("nobody listens", func(t *testing.T) {
		dead := &plugintest.Upstream{Addr: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"),
			needs.Port(t))}
		s := forwarding(t, "", dead)
		m := new(wire.Msg)
		m.SetQuestion("example.org.", wire.TypeA)
		m.SetEdns0(1232, false)
		r := send(t, s, m)
		if r.Rcode != wire.RcodeServerFailure || len(r.IsEdns0().Option) == 0 {
			t.Errorf("reply %v", r)
		}
		plugintest.WaitFor(t, "Status to say so",
			func() bool { return strings.Contains(s.Problems(), "no upstream answers") })
	})
	t.Run("no such name is an answer", func(t *testing.T) {
		second := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
		s := forwarding(t, "", plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeNameError)), second)
		if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "NXDOMAIN" || second.UDP.Load() != 0 {
			t.Errorf("reply %s, second upstream asked %d times", got, second.UDP.Load())
		}
	})
}

// TestForwardHealth: an upstream that goes plugintest.Silent is left out, and used again
// when it is back.
func TestForwardHealth(t *testing.T) {
	t.Parallel() // most of it is waiting
	var mute atomic.Bool
	first := plugintest.NewUpstream(t,
		func(r *wire.Msg, tcp bool) bool { return !mute.Load() && plugintest.Says("A 192.0.2.1")(r, tcp) })
	second := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.2"))
	s := forwarding(t, "health_check 20ms\n read_timeout 300ms", first, second)
	healthy := func(i int) func() bool {
		return func() bool { u := forwardOf(s).Upstreams()[i]; return u.Healthy && u.RTT > 0 }
	}
	plugintest.WaitFor(t, "the first probes", func() bool { return healthy(0)() && healthy(1)() })
	mute.Store(true)
	for range 2 {
		if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "192.0.2.2" {
			t.Fatalf("answer %s while the first upstream is silent", got)
		}
	}
	plugintest.WaitFor(t, "the first upstream to be out", func() bool { return !healthy(0)() })
	before := first.UDP.Load()
	if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "192.0.2.2" || first.UDP.Load() != before {
		t.Errorf("answer %s, and the dead upstream was asked %d times", got, first.UDP.Load()-before)
	}
	mute.Store(false)
	plugintest.WaitFor(t, "the first upstream to be back", healthy(0))
	if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "192.0.2.1" {
		t.Errorf("answer %s after the first upstream came back", got)
	}
}

func TestForwardTCP(t *testing.T) {
	truncating := func(r *wire.Msg, tcp bool) bool {
		r.Truncated = !tcp
		return !tcp || plugintest.Says("A 192.0.2.7")(r, tcp)
	}
	t.Run("truncated", func(t *testing.T) {
		u := plugintest.NewUpstream(t, truncating)
		s := forwarding(t, "", u)
		for i := range int64(3) {
			r := ask(t, s, "example.org", "A")
			if plugintest.Data(r) != "192.0.2.7" || r.Truncated || u.UDP.Load() != i+1 || u.TCP.Load() != i+1 {
				t.Errorf("reply %v after %d+%d queries", r, u.UDP.Load(), u.TCP.Load())
			}
		}
	})
	t.Run("force_tcp", func(t *testing.T) {
		u := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
		s := forwarding(t, "force_tcp", u)
		if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "192.0.2.7" || u.UDP.Load() != 0 ||
			u.TCP.Load() != 1 {
			t.Errorf("answer %s, %d over udp", got, u.UDP.Load())
		}
	})
}

func TestForwardRules(t *testing.T) {
	u := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
	text := fmt.Sprintf(". {\n forward corp.example %s {\n except lab.corp.example\n }\n}\n", u.Addr)
	s := running(t, text)
	for name, want := range map[string]string{"a.corp.example": "192.0.2.7", "b.lab.corp.example": "REFUSED",
		"example": "REFUSED"} {
		if got := plugintest.Data(ask(t, s, name, "A")); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

// TestMaxConcurrent: more than max_concurrent queries are refused at once.
func TestMaxConcurrent(t *testing.T) {
	release, arrived := make(chan struct{}), make(chan struct{}, 1)
	u := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		if r.Question[0].Name != "." {
			arrived <- struct{}{}
			<-release
		}
		return plugintest.Says("A 192.0.2.7")(r, tcp)
	})
	s := forwarding(t, "max_concurrent 1", u)
	first := make(chan string)
	go func() { first <- plugintest.Data(ask(t, s, "a.example", "A")) }()
	<-arrived
	if got := plugintest.Data(ask(t, s, "b.example", "A")); got != "REFUSED" {
		t.Errorf("second query: %s", got)
	}
	close(release)
	if got := <-first; got != "192.0.2.7" {
		t.Errorf("first query: %s", got)
	}
}

// TestForwardResolvConf: the file is read again when it changes.
func TestForwardResolvConf(t *testing.T) {
	file := filepath.Join(t.TempDir(), "resolv.conf")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("search example\nnameserver 127.0.2.53 # far\nnameserver nonsense\nnameserver ::1\n")
	s := runningIn(t, "forward . /etc/resolv.conf", plugin.Env{ResolvConf: file})
	f := forwardOf(s)
	list := func() string {
		var out []string
		for _, u := range *f.upstreams.Load() {
			out = append(out, u.addr.String())
		}
		return strings.Join(out, " ")
	}
	if got := list(); got != "127.0.2.53:53 [::1]:53" {
		t.Errorf("upstreams %s", got)
	}
	write("nameserver 127.0.2.54\n")
	f.refresh()
	if got := list(); got != "127.0.2.54:53" {
		t.Errorf("upstreams %s", got)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	f.refresh()
	if got := list(); got != "127.0.2.54:53" || !strings.Contains(s.Problems(), "no such file") {
		t.Errorf("without the file: upstreams %s, status %q", got, s.Problems())
	}
	write("")
	f.refresh()
	m := new(wire.Msg)
	m.SetQuestion("example.org.", wire.TypeA)
	m.SetEdns0(1232, false)
	r := send(t, s, m)
	if e, ok := r.IsEdns0().Option[0].(*wire.EDNS0_EDE); r.Rcode != wire.RcodeServerFailure || !ok ||
		e.InfoCode != wire.ExtendedErrorCodeNoReachableAuthority {
		t.Errorf("reply without upstreams: %v", r)
	}
}

// TestForwardToSelf: an address of this server is no upstream.
func TestForwardToSelf(t *testing.T) {
	self := netip.MustParseAddrPort("192.0.2.1:53")
	s := runningIn(t, "forward . 192.0.2.1",
		plugin.Env{IsOwn: func(a netip.AddrPort, zone string) bool { return a == self && zone == "." }})
	if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "SERVFAIL" {
		t.Errorf("answer %s", got)
	}
}

// TestLoop: an upstream that forwards to us is found, disabled and reported;
// the other one goes on.
func TestLoop(t *testing.T) {
	var s *plugintest.Block
	ready := make(chan struct{})
	mirror := plugintest.NewUpstream(t, func(r *wire.Msg, _ bool) bool {
		<-ready // the first probe may come before the block is there
		back := s.Send(t.Context(), asking(r.Question[0].Name, func(m *wire.Msg) { m.Question = r.Question }))
		r.Rcode, r.Answer = back.Rcode, back.Answer
		return true
	})
	good := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
	s = running(t, fmt.Sprintf("loop\n forward . %s %s {\n policy sequential\n }", mirror.Addr, good.Addr))
	close(ready)
	f := forwardOf(s)
	tested := time.Now()
	plugintest.WaitFor(t, "the loop to be found", func() bool {
		if time.Since(tested) > 2*probeTimeout { // on a busy machine a probe may end before its answer comes
			f.testLoop(t.Context(), (*f.upstreams.Load())[0])
			tested = time.Now()
		}
		return f.Upstreams()[0].Looping
	})
	plugintest.WaitFor(t, "the problem",
		func() bool { return strings.Contains(s.Problems(), "sends queries back to this node") })
	if got := plugintest.Data(ask(t, s, "example.org", "A")); got != "192.0.2.7" {
		t.Errorf("answer %s", got)
	}
}
