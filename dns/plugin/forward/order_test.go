package forward

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
)

// makeFast gives all upstreams a short round trip time, however long their first probe took.
func makeFast(t *testing.T, s *plugintest.Block) {
	t.Helper()
	for _, u := range *forwardOf(s).upstreams.Load() {
		plugintest.WaitFor(t, "the first probe", func() bool { return u.rtt.Load() > 0 })
		u.rtt.Store(int64(time.Millisecond))
	}
}

// TestSequentialWaits: the first server keeps its turn for names that it does not answer at once, here because the
// first datagram is lost. The second one learns nothing of them.
func TestSequentialWaits(t *testing.T) {
	t.Parallel() // most of it is waiting
	var seen sync.Map
	office := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		name := r.Question[0].Name
		_, again := seen.LoadOrStore(name, true)
		return (again || name == ".") && plugintest.Says("A 10.1.1.1")(r, tcp)
	})
	public := plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeNameError))
	s := forwarding(t, "", office, public)
	makeFast(t, s)
	var clients sync.WaitGroup
	for i := range 4 {
		for way, exchange := range map[string]func(testing.TB, *plugintest.Block, *wire.Msg) *wire.Msg{
			"chain": send, "relay": exchangeUDP,
		} {
			clients.Go(func() {
				name := fmt.Sprintf("%s%d.corp.example.", way, i)
				if got := plugintest.Data(exchange(t, s, asking(name, nil))); got != "10.1.1.1" {
					t.Errorf("%s: %s", name, got)
				}
			})
		}
	}
	clients.Wait()
	if n := public.UDP.Load(); n != 0 {
		t.Errorf("the second server got %d questions", n)
	}
}

// TestSequentialLateFailure: the failure of a server whose turn is over leaves the next one its own.
func TestSequentialLateFailure(t *testing.T) {
	t.Parallel() // most of it is waiting
	var secondAsked atomic.Int64
	first := plugintest.NewUpstream(t, func(r *wire.Msg, _ bool) bool {
		r.Rcode = wire.RcodeServerFailure
		return r.Question[0].Name == "." || secondAsked.Load() > 0
	})
	second := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		return (r.Question[0].Name == "." || secondAsked.Add(1) > 2) && plugintest.Says("A 10.1.1.1")(r, tcp)
	})
	s := forwarding(t, "", first, second, plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeNameError)))
	makeFast(t, s)
	if got := plugintest.Data(ask(t, s, "a.example", "A")); got != "10.1.1.1" {
		t.Errorf("answer %s", got)
	}
}

// TestFailoverInOrder: each question goes down the list until a server has the name.
func TestFailoverInOrder(t *testing.T) {
	first := plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeNameError))
	s := forwarding(t, "failover NXDOMAIN", first, plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeServerFailure)),
		plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7")))
	for i := range int64(4) {
		got := plugintest.Data(exchangeUDP(t, s, asking("a.example.", nil)))
		if got != "192.0.2.7" || first.UDP.Load() <= i {
			t.Errorf("question %d: answer %s, the first server was asked %d times", i, got, first.UDP.Load())
		}
	}
}

// TestFailoverLast: when all servers fail, the answer of the last one counts.
func TestFailoverLast(t *testing.T) {
	s := forwarding(t, "failover NXDOMAIN", plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeRefused)),
		plugintest.NewUpstream(t, plugintest.Fails(wire.RcodeNameError)))
	if got := plugintest.Data(exchangeUDP(t, s, asking("a.example.", nil))); got != "NXDOMAIN" {
		t.Errorf("answer %s", got)
	}
}

// TestNextAfterFailover: `next` also takes the codes after which the directive's other servers are asked.
func TestNextAfterFailover(t *testing.T) {
	good := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
	for _, code := range []string{"SERVFAIL", "REFUSED", "NXDOMAIN"} {
		bad := plugintest.NewUpstream(t, plugintest.Fails(wire.StringToRcode[code]))
		s := running(t, fmt.Sprintf("forward . %s {\n failover NXDOMAIN\n next %s\n}\nforward . %s", bad.Addr, code,
			good.Addr))
		if got := plugintest.Data(ask(t, s, "a.example", "A")); got != "192.0.2.7" {
			t.Errorf("next %s: answer %s", code, got)
		}
	}
}

// TestValuesOfCoreDNS: values that a Corefile may have keep their meaning.
func TestValuesOfCoreDNS(t *testing.T) {
	u := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.7"))
	s := forwarding(t, strings.Join([]string{"max_concurrent 0", "max_idle_conns 0", "expire 0s", "force_tcp",
		"health_check 1s domain probe.example no_rec", "read_timeout 8s"}, "\n"), u)
	if got := plugintest.Data(ask(t, s, "a.example", "A")); got != "192.0.2.7" {
		t.Errorf("answer %s", got)
	}
	f := forwardOf(s)
	if idle := cap((*f.upstreams.Load())[0].idle); idle != maxIdle || !f.probeNoRec || f.probeName != "probe.example." {
		t.Errorf("%d idle connections, probes for %s, no_rec %t", idle, f.probeName, f.probeNoRec)
	}
	if got := f.timeout(); got != 10*time.Second {
		t.Errorf("a query ends after %s", got)
	}
}
