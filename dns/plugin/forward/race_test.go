package forward

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/needs"
)

// slow answers a name only after it was asked twice.
func slow(t testing.TB, rdata string) *plugintest.Upstream {
	var asked atomic.Int64
	return plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		if r.Question[0].Name == "." {
			return true
		}
		asked.Add(1)
		for began := time.Now(); asked.Load() < 2; time.Sleep(time.Millisecond) {
			if time.Since(began) > 10*time.Second {
				return false
			}
		}
		return plugintest.Says(rdata)(r, tcp)
	})
}

// TestForwardSlowBesideDead: a server that needs its time for a name answers
// next to useless ones, whichever is asked first.
func TestForwardSlowBesideDead(t *testing.T) {
	t.Parallel() // most of it is waiting
	for name, useless := range map[string]func(*wire.Msg, bool) bool{
		"silent":        plugintest.Silent,
		"silent on UDP": func(_ *wire.Msg, tcp bool) bool { return tcp },
		"refuses":       nil,
		"SERVFAIL":      plugintest.Fails(wire.RcodeServerFailure),
		"REFUSED":       plugintest.Fails(wire.RcodeRefused),
	} {
		for _, order := range []string{"sequential, live first", "sequential, live last", "round_robin", "random"} {
			t.Run(name+"/"+order, func(t *testing.T) {
				list := []string{slow(t, "A 192.0.2.7").Addr.String(),
					fmt.Sprintf("127.0.0.1:%d", needs.Port(t))}
				if useless != nil {
					list[1] = plugintest.NewUpstream(t, useless).Addr.String()
				}
				policy, last := strings.CutSuffix(order, ", live last")
				if last {
					slices.Reverse(list)
				}
				policy, _, _ = strings.Cut(policy, ",")
				_, at := serving(t, fmt.Sprintf("forward . %s {\n policy %s\n read_timeout 50ms\n}",
					strings.Join(list, " "), policy))
				if got := plugintest.Data(exchangeUDP(t, at, asking("a.example.", nil))); got != "192.0.2.7" {
					t.Errorf("answer %s", got)
				}
			})
		}
	}
}

// TestForwardSlowIsHealthy: names that take long do not put out a server that
// answers its probes.
func TestForwardSlowIsHealthy(t *testing.T) {
	u := plugintest.NewUpstream(t, func(r *wire.Msg, _ bool) bool { return r.Question[0].Name == "." })
	s := forwarding(t, "max_fails 1\n read_timeout 10ms\n health_check 10ms", u)
	f := forwardOf(s)
	up := (*f.upstreams.Load())[0]
	plugintest.WaitFor(t, "the first probe", func() bool { return up.rtt.Load() > 0 })
	f.failed(up)
	plugintest.WaitFor(t, "the next probe", func() bool { return !up.suspect.Load() })
	if up.down.Load() || up.fails.Load() != 0 {
		t.Errorf("down %v after %d failures", up.down.Load(), up.fails.Load())
	}
}

// TestForwardIgnoresProbes: a server that answers names is not put out because it
// does not answer probes.
func TestForwardIgnoresProbes(t *testing.T) {
	t.Parallel() // most of it is waiting
	u := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		return r.Question[0].Name != "." && plugintest.Says("A 192.0.2.7")(r, tcp)
	})
	s := forwarding(t, "max_fails 1", u)
	up := (*forwardOf(s).upstreams.Load())[0]
	plugintest.WaitFor(t, "a probe", up.probing.Load)
	if got := plugintest.Data(ask(t, s, "a.example", "A")); got != "192.0.2.7" {
		t.Errorf("answer %s", got)
	}
	plugintest.WaitFor(t, "the end of the probe", func() bool { return !up.probing.Load() })
	if up.down.Load() {
		t.Error("the server is down")
	}
}

// TestForwardAllDown: when all servers are known to be down, each is asked once
// more, and the answer does not wait for the end of the time that a query has.
func TestForwardAllDown(t *testing.T) {
	ups := []*plugintest.Upstream{plugintest.NewUpstream(t, plugintest.Silent),
		plugintest.NewUpstream(t, plugintest.Silent), plugintest.NewUpstream(t, plugintest.Silent)}
	s := forwarding(t, "read_timeout 20ms", ups...)
	for _, u := range *forwardOf(s).upstreams.Load() {
		u.down.Store(true)
	}
	r := send(t, s, asking("a.example.", func(m *wire.Msg) { m.SetEdns0(1232, false) }))
	if e, ok := r.IsEdns0().Option[0].(*wire.EDNS0_EDE); r.Rcode != wire.RcodeServerFailure || !ok ||
		e.ExtraText != errNoAnswer.Error() {
		t.Errorf("reply %v", r)
	}
	for i, u := range ups {
		plugintest.WaitFor(t, fmt.Sprintf("a query at upstream %d", i), func() bool { return u.UDP.Load() > 0 })
	}
}
