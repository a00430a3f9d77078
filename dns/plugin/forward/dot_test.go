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

func TestDoTSharesConnections(t *testing.T) {
	t.Parallel()
	s := newDoTServer(t)
	b := running(t, fmt.Sprintf("forward . tls://%s {\ntls %s\ntls_servername dns.example\n}", s.addr, s.cert))
	queries := func(prefix string, n int) {
		var wg sync.WaitGroup
		for i := range n {
			name := fmt.Sprintf("%s%d.example.", prefix, i)
			wg.Go(func() {
				if got := plugintest.Data(ask(t, b, name, "TXT")); !strings.Contains(got, name) {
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
