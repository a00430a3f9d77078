package forward

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
)

// dotServer responds to each query with its name, in a TXT record.
type dotServer struct {
	addr, cert  string
	conns, dead atomic.Int64 // connections up to dead lose all that is sent to the client
	each        atomic.Int64 // responses until it closes a connection; 0: no limit
	queries     atomic.Int64 // without probes
	burst       sync.WaitGroup
}

func newDoTServer(t *testing.T) *dotServer {
	cert, key := plugintest.Certificate(t, "dns.example")
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	s := &dotServer{addr: ln.Addr().String(), cert: cert}
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			n := s.conns.Add(1)
			lossy := lossyConn{c, func() bool { return n <= s.dead.Load() }}
			go s.serve(&wire.Conn{Conn: tls.Server(lossy, &tls.Config{Certificates: []tls.Certificate{pair}})})
		}
	}()
	return s
}

// serve holds the responses of a burst until all its queries have come, so they leave in any order.
func (s *dotServer) serve(c *wire.Conn) {
	defer c.Close()
	for n := int64(1); ; n++ {
		q, err := c.ReadMsg()
		if err != nil {
			return
		}
		name := q.Question[0].Name
		r := new(wire.Msg).SetReply(q)
		plugintest.Says("TXT "+name)(r, true)
		if name != "." {
			s.queries.Add(1)
		}
		if strings.HasPrefix(name, "burst") {
			s.burst.Done()
			go func() {
				s.burst.Wait()
				_ = c.WriteMsg(r)
			}()
		} else if c.WriteMsg(r) != nil || n == s.each.Load() {
			return
		}
	}
}

// directive forwards to the server, and then to others.
func (s *dotServer) directive(others, options string) string {
	return fmt.Sprintf("forward . tls://%s %s {\ntls %s\ntls_servername dns.example\n%s\n}",
		s.addr, others, s.cert, options)
}

func relayTXT(t testing.TB, b *plugintest.Block, name string) string {
	return plugintest.Data(exchangeUDP(t, b, new(wire.Msg).SetQuestion(name, wire.TypeTXT)))
}

func TestDoTSharesConnections(t *testing.T) {
	t.Parallel()
	t.Run("chain", func(t *testing.T) {
		sharesConnections(t, func(t testing.TB, b *plugintest.Block, name string) string {
			return plugintest.Data(ask(t, b, name, "TXT"))
		})
	})
	t.Run("relay", func(t *testing.T) { sharesConnections(t, relayTXT) })
}

func sharesConnections(t *testing.T, query func(testing.TB, *plugintest.Block, string) string) {
	t.Parallel()
	s := newDoTServer(t)
	b := running(t, s.directive("", ""))
	queries := func(prefix string, n int) {
		var wg sync.WaitGroup
		for i := range n {
			name := fmt.Sprintf("%s%d.example.", prefix, i)
			wg.Go(func() {
				if got := query(t, b, name); !strings.Contains(got, name) {
					t.Errorf("%s: %s", name, got)
				}
			})
		}
		wg.Wait()
	}
	s.burst.Add(100)
	queries("burst", 100)
	if n := s.conns.Load(); n > dotConns {
		t.Errorf("%d connections", n)
	}
	s.dead.Store(s.conns.Load())
	s.each.Store(3)
	queries("after-failover", 20)
}

// The chain takes over a late query without sending it again.
func TestDoTRelayIsLate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		second func(*wire.Msg, bool) bool
		slow   bool // the first upstream responds once the second is asked
		want   string
	}{
		"the late response counts": {second: plugintest.Silent, slow: true, want: "burst.example."},
		"the next upstream wins":   {second: plugintest.Says("TXT second"), want: "second"},
	} {
		t.Run(name, func(t *testing.T) {
			first := newDoTServer(t)
			first.burst.Add(2)
			release := sync.OnceFunc(first.burst.Done)
			defer release()
			second := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
				if c.slow && r.Question[0].Name != "." {
					release()
				}
				return c.second(r, tcp)
			})
			b := running(t, first.directive(second.Addr.String(), "policy sequential\nread_timeout 100ms"))
			if got := relayTXT(t, b, "burst.example."); !strings.Contains(got, c.want) {
				t.Errorf("response %s, want %s", got, c.want)
			}
			plugintest.WaitFor(t, "the query", func() bool { return first.queries.Load() > 0 })
			if n, open := first.queries.Load(), forwardOf(b).inflight.Load(); n != 1 || open != 0 {
				t.Errorf("%d queries were sent, and %d are in flight", n, open)
			}
		})
	}
}

// Queries reuse one connection, and notice when the server has closed it. See NLnetLabs/unbound#1271 and
// AdguardTeam/dnsproxy#3.
func TestDoTRelayReusesConnection(t *testing.T) {
	t.Parallel()
	const queries, each = 30, 10
	s := newDoTServer(t)
	s.each.Store(each)
	b := running(t, s.directive("", "expire 1h"))
	for i := range queries {
		name := fmt.Sprintf("host%d.example.", i)
		if got := relayTXT(t, b, name); !strings.Contains(got, name) {
			t.Errorf("%s: %s", name, got)
		}
	}
	if n := s.conns.Load(); n > 2*queries/each { // probes take some
		t.Errorf("%d connections", n)
	}
}

// A certificate that is valid only by another clock. The same address serves plain DNS, as public resolvers do.
func TestDoTWithWrongClock(t *testing.T) {
	const step = 14 * time.Hour
	for _, c := range []struct {
		name                string
		valid, latest       time.Duration // ahead of the clock
		certFor, other, ntp string
	}{
		{"behind, and the disk has a later time", step, step, "dns.example", "192.0.2.7", "192.0.2.7"},
		{"behind", step, 0, "dns.example", "SERVFAIL", "192.0.2.123"},
		{"ahead", -step, 0, "dns.example", "SERVFAIL", "192.0.2.123"},
		{"the disk's time is too late", 0, 10 * step, "dns.example", "192.0.2.7", "192.0.2.7"},
		{"behind, and another name", step, step, "other.example", "SERVFAIL", "192.0.2.123"},
		{"right, and another name", 0, step, "other.example", "SERVFAIL", "SERVFAIL"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cert, key := plugintest.CertificateAt(t, time.Now().Add(c.valid), c.certFor)
			secure, _ := secureUpstream(t, cert, key, "A 192.0.2.7")
			plain := plugintest.NewUpstream(t, plugintest.Says("A 192.0.2.123"))
			text := fmt.Sprintf("forward . tls://%s {\ntls %s\ntls_servername dns.example\nbootstrap %s\n}", secure, cert, plain.Addr)
			b := runningIn(t, text, plugin.Env{
				LatestTime: func() time.Time { return time.Now().Add(c.latest) },
				IsOwn:      func(at netip.AddrPort, _ string) bool { return at.Port() == plainPort }, // keeps the test off the host's
			})
			for name, want := range map[string]string{"bank.example": c.other, "2.debian.pool.ntp.org": c.ntp} {
				if got := plugintest.Data(ask(t, b, name, "A")); got != want {
					t.Errorf("%s: %s, want %s", name, got, want)
				}
			}
		})
	}
}

func TestTimeServers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.conf")
	if err := os.WriteFile(file, []byte("[Time]\nNTP=a.test B.test\n#NTP=no.test\npool c.test iburst\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := timeServers([]string{file}); !slices.Equal(got, []string{"a.test.", "b.test.", "c.test."}) {
		t.Error(got)
	}
}
