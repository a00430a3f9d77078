package tunnel

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/report"
)

// Bytes of a small probe with WireGuard's padding, and of Ethernet, IPv6, UDP and WireGuard.
const smallProbe, aroundWireGuard = 96, 14 + 80

func (h *fakeHost) discover(_ netip.AddrPort, size int, wait func()) int {
	if h.line > 0 && h.line < size {
		return h.line
	}
	h.bytes += size
	wait()
	return 0
}

// encryptedPair is node a, whose probes cross a line to b.
type encryptedPair struct {
	t        *testing.T
	a, b     *fakeHost
	busy     bool
	endpoint netip.AddrPort
}

func newEncryptedPair(t *testing.T) *encryptedPair {
	p := &encryptedPair{t: t, a: newHost(idA, func() {}), b: newHost(idB, func() {}),
		endpoint: netip.MustParseAddrPort("198.51.100.2:7947")}
	p.a.peer, p.b.peer = p.b, p.a
	p.a.o.Busy = func() map[state.NodeID]bool { return map[state.NodeID]bool{idB: p.busy} }
	p.a.o.Endpoint = func(state.NodeID) netip.AddrPort { return p.endpoint }
	p.a.Set(1420, []Way{{Node: idB, Name: "b", Alive: true, Local: addrA, Remote: addrB, Port: 4789, Encrypted: true}})
	return p
}

func (p *encryptedPair) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(p.a.round(p.t.Context()))
	}
}

func TestNarrowLine(t *testing.T) {
	for _, c := range []struct {
		name, endpoint  string
		reported, inner int // the MTU that routers report, and the largest probe that arrives
		want            int
		warning         string
	}{
		{name: "DS-Lite", endpoint: "198.51.100.2:7947", reported: 1460, inner: 1420, want: 1392},
		{name: "PPPoE, IPv4", endpoint: "198.51.100.2:7947", reported: 1492, inner: 1420, want: 1420},
		{name: "PPPoE, IPv6", endpoint: "[2001:db8::2]:7947", reported: 1492, inner: 1420, want: 1408},
		{name: "a black hole", endpoint: "198.51.100.2:7947", inner: 1216, want: 1216, warning: "carry 1480 bytes"},
		{name: "both", endpoint: "198.51.100.2:7947", reported: 1460, inner: 1216, want: 1216, warning: "over 1216"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := newEncryptedPair(t)
				p.endpoint = netip.AddrPort{}
				p.run(time.Hour)
				// The idle path leaves its relay.
				p.endpoint, p.a.line, p.a.mtu = netip.MustParseAddrPort(c.endpoint), c.reported, c.inner
				p.run(time.Second)
				if got := p.a.Path(idB).MTU; got != c.want {
					t.Errorf("MTU %d, want %d", got, c.want)
				}
				if s, said := report.Shown(p.a.Status()); said != (c.warning != "") ||
					!strings.Contains(fmt.Sprint(s), c.warning) {
					t.Errorf("status %+v, want the warning %q", s, c.warning)
				}
				p.a.line, p.a.mtu, p.busy = 0, 1420, true
				if p.run(time.Second); len(p.a.MTUs()) > 0 {
					t.Errorf("MTUs on a wide line: %v", p.a.MTUs())
				}
			})
		})
	}
}

func TestIdleTraffic(t *testing.T) {
	for name, with := range map[string]func(*fakeHost){
		"a wide line":  func(*fakeHost) {},
		"DS-Lite":      func(a *fakeHost) { a.line = 1460 },
		"a black hole": func(a *fakeHost) { a.mtu = 1216 },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := newEncryptedPair(t)
				with(p.a)
				p.run(24 * time.Hour)
				const days, peers, sides = 30, 2, 2 // each peer probes too
				monthly := p.a.bytes * days * peers * sides / 1e6
				if t.Logf("%d MB a month with two peers", monthly); monthly > 150 {
					t.Error("want at most 150")
				}
			})
		})
	}
}

// An idle path still shows each kind of fault, and one in use shows it as soon as ever.
func TestIdleFaults(t *testing.T) {
	broken := func(p *encryptedPair) bool { return strings.Contains(p.a.Path(idB).Problem, "arrive") }
	lossy := func(p *encryptedPair) bool { return strings.Contains(p.a.Path(idB).Problem, "% of the packets") }
	narrow := func(p *encryptedPair) bool { return p.a.MTUs()[idB] == 1216 }
	for _, c := range []struct {
		name       string
		fault      func(*encryptedPair)
		found      func(*encryptedPair) bool
		idle, busy time.Duration
	}{
		{"no packets", func(p *encryptedPair) { p.b.deaf = true }, broken, 80 * time.Second, 20 * time.Second},
		{"loss", func(p *encryptedPair) { p.a.every = 4 }, lossy, 8 * time.Minute, 3 * time.Minute},
		{"a black hole", func(p *encryptedPair) { p.a.mtu = 1216 }, narrow, 32 * time.Minute, time.Second},
	} {
		for busy, limit := range map[bool]time.Duration{false: c.idle, true: c.busy} {
			t.Run(fmt.Sprintf("%s, busy %t", c.name, busy), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					p := newEncryptedPair(t)
					p.run(10 * time.Hour)
					c.fault(p)
					p.busy = busy
					if p.run(limit); !c.found(p) {
						t.Errorf("after %s: %+v", limit, p.a.Path(idB))
					}
				})
			})
		}
	}
}
