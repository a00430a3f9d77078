package lb

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/needs"
)

// TestLoopbackPortReserved: somebody else may have a published port, on all addresses
// too, and bind it later. If the port for the listener is taken, the next one is.
func TestLoopbackPortReserved(t *testing.T) {
	defer goleak.VerifyNone(t)
	for _, proto := range []uint8{TCP, UDP} {
		t.Run(protoName(proto), func(t *testing.T) {
			t.Cleanup(func() { goleak.VerifyNone(t) })
			target, at := echoServer(t), freePort(t, protoName(proto))
			if proto == UDP {
				target = udpEcho(t)
			}
			reserve := func(at netip.AddrPort) {
				s, err := bind(proto, at)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { s.Close() })
			}
			reserve(served(at))
			reserve(netip.AddrPortFrom(netip.IPv4Unspecified(), at.Port()))
			l := newLoopback(slog.New(slog.DiscardHandler), nil, nil)
			defer l.close()
			p := published(proto, at, target)
			l.set([]Publish{p})
			if problems := l.problems(); len(problems) != 0 {
				t.Errorf("problems: %q", problems)
			}
			real := l.listener(p)
			if real.Port() != listenerPort(at.Port(), 1) {
				t.Errorf("served at %s, want the port after %s", real, served(at))
			}
			c, err := net.Dial(protoName(proto), real.String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			ask(t, c, "hello")
		})
	}
}

// TestLoopbackHalfClose: the end of one direction is passed on while the
// other still carries the answer.
func TestLoopbackHalfClose(t *testing.T) {
	defer goleak.VerifyNone(t)
	srv, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	go func() {
		c, err := srv.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		b := make([]byte, 100)
		total := 0
		for {
			n, err := c.Read(b)
			total += n
			if err != nil {
				break
			}
		}
		_, _ = c.Write([]byte{byte(total)})
	}()
	at := freePort(t, "tcp")
	l := newLoopback(slog.New(slog.DiscardHandler), nil, nil)
	defer l.close()
	l.set([]Publish{{HostAddr: at.Addr(), Proto: TCP, HostPort: at.Port(), Target: netip.MustParseAddrPort(srv.Addr().String())}})
	c, err := net.Dial("tcp4", served(at).String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("12345")); err != nil {
		t.Fatal(err)
	}
	if err := c.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 10)
	n, err := c.Read(b)
	if err != nil || n != 1 || b[0] != 5 {
		t.Errorf("answer %v %v, want 5 bytes counted", b[:n], err)
	}
}

// echoServer answers what it gets, in 64 KiB pieces, and passes the end on.
func echoServer(t *testing.T) netip.AddrPort {
	t.Helper()
	srv, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { srv.Close() })
	go func() {
		for {
			c, err := srv.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); _, _ = io.Copy(c, c) }()
		}
	}()
	return srv.Addr().(*net.TCPAddr).AddrPort()
}

// freePort is one that can be published: nothing has it, nor the port of its listener.
func freePort(t *testing.T, network string) netip.AddrPort {
	t.Helper()
	for {
		at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), needs.Port(t))
		if s, err := bind(protocols[network], served(at)); err == nil {
			s.Close()
			return at
		}
	}
}

func bind(proto uint8, at netip.AddrPort) (fdstore.Socket, error) {
	return newLoopback(nil, nil, nil).listenAt(proto, at)
}

// served is where a published port is served. The kernel would lead there.
func served(at netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(at.Addr(), listenerPort(at.Port(), 0))
}

// TestLoopbackBigTransfer sends 64 MiB there and back at the same time, ends
// one direction and reads the other to its end.
func TestLoopbackBigTransfer(t *testing.T) {
	t.Cleanup(func() { goleak.VerifyNone(t) }) // after those of the server
	target, at := echoServer(t), freePort(t, "tcp")
	l := newLoopback(slog.New(slog.DiscardHandler), nil, nil)
	defer l.close()
	l.set([]Publish{{HostAddr: at.Addr(), Proto: TCP, HostPort: at.Port(), Target: target}})
	c, err := net.Dial("tcp4", served(at).String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const size = 64 << 20
	sent := make(chan error, 1)
	sum := sha256.New()
	go func() {
		r := io.TeeReader(io.LimitReader(rand.NewChaCha8([32]byte{1}), size), sum)
		_, err := io.Copy(c, r)
		if err == nil {
			err = c.(*net.TCPConn).CloseWrite()
		}
		sent <- err
	}()
	got := sha256.New()
	n, err := io.Copy(got, c)
	if err != nil || n != size {
		t.Fatalf("%d bytes came back, %v; want %d", n, err, size)
	}
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Sum(nil), sum.Sum(nil)) {
		t.Error("what came back is not what was sent")
	}
}

// TestLoopbackIsBounded: of very many connections to one port those over the
// bound are reset at once, the others work, and there is room again later.
func TestLoopbackIsBounded(t *testing.T) {
	t.Cleanup(func() { goleak.VerifyNone(t) }) // after those of the server
	target, at := echoServer(t), freePort(t, "tcp")
	l := newLoopback(slog.New(slog.DiscardHandler), nil, nil)
	defer l.close()
	l.set([]Publish{{HostAddr: at.Addr(), Proto: TCP, HostPort: at.Port(), Target: target}})
	echo := func(c net.Conn) error {
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		if _, err := c.Write([]byte("?")); err != nil {
			return err
		}
		_, err := io.ReadFull(c, make([]byte, 1))
		return err
	}
	var open []net.Conn
	for range maxConns {
		c, err := net.Dial("tcp4", served(at).String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := echo(c); err != nil {
			t.Fatalf("connection %d: %v", len(open), err)
		}
		open = append(open, c)
	}
	over, err := net.Dial("tcp4", served(at).String())
	if err == nil {
		err = echo(over)
		over.Close()
	}
	if !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		t.Errorf("one connection too many: %v, want a reset", err)
	}
	if err := echo(open[0]); err != nil {
		t.Errorf("the first connection: %v", err)
	}
	open[1].Close()
	eventually(t, "there is room again", func() bool {
		c, err := net.Dial("tcp4", served(at).String())
		if err != nil {
			return false
		}
		defer c.Close()
		return echo(c) == nil
	})
}

// TestLoopbackUDP: each client has its own flow, a datagram of the largest
// size passes, and a target that refuses for a while is reached again.
func TestLoopbackUDP(t *testing.T) {
	defer goleak.VerifyNone(t)
	target, at := freePort(t, "udp"), freePort(t, "udp")
	l := newLoopback(slog.New(slog.DiscardHandler), nil, nil)
	defer l.close()
	l.set([]Publish{{HostAddr: at.Addr(), Proto: UDP, HostPort: at.Port(), Target: target}})
	var clients []net.Conn
	for range 3 {
		c, err := net.Dial("udp4", served(at).String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients = append(clients, c)
	}
	_, _ = clients[0].Write([]byte("nobody is there")) // refused, which ends the flow
	srv, err := net.ListenPacket("udp4", target.String())
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	seen := make(map[string]bool) // the server's own
	go func() {
		b := make([]byte, 65535)
		for {
			n, from, err := srv.ReadFrom(b)
			if err != nil {
				return
			}
			seen[from.String()] = true
			_, _ = srv.WriteTo(append([]byte(fmt.Sprintf("%d:", len(seen))), b[:n]...)[:min(n+2, 65507)], from)
		}
	}()
	buf := make([]byte, 65535)
	for i, c := range clients {
		eventually(t, "an answer", func() bool {
			_, _ = c.Write([]byte("x"))
			_ = c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
			n, err := c.Read(buf)
			return err == nil && string(buf[:n]) == fmt.Sprintf("%d:x", i+1)
		})
	}
	big := bytes.Repeat([]byte("y"), 65000)
	if _, err := clients[1].Write(big); err != nil {
		t.Fatal(err)
	}
	_ = clients[1].SetReadDeadline(time.Now().Add(20 * time.Second))
	for {
		n, err := clients[1].Read(buf)
		if err != nil {
			t.Fatalf("a large datagram: %v", err)
		}
		if n == len(big)+2 {
			break
		}
	}
}

// TestPublishedRange: each port of a range goes to its own.
func TestPublishedRange(t *testing.T) {
	v := state.NewView(state.View{Self: selfID, Publishes: []spec.Publish{
		{Protocol: "tcp", HostPort: 8000, Last: 8010, Target: addr("10.244.0.2"), Port: 9000},
		{Protocol: "udp", HostAddr: addr("192.0.2.11"), HostPort: 5000, Last: 5001, Target: addr("10.244.0.3"), Port: 53},
	}}, nil, nil)
	tab := Derive(v, testLocal())
	if len(tab.Publishes) != 24 || len(tab.Loopback) != 22 || len(tab.Warnings) != 0 {
		t.Fatalf("%d published, %d on loopback, warnings %q; want 24, 22 (those of every address in both IP versions), none", len(tab.Publishes), len(tab.Loopback), tab.Warnings)
	}
	rs := tab.Ruleset()
	for _, c := range []struct {
		proto     uint8
		port, got uint16
	}{{TCP, 8000, 9000}, {TCP, 8010, 9010}, {TCP, 8011, 0}, {TCP, 7999, 0}, {UDP, 5001, 54}} {
		got := Trace(rs, Packet{In: "eth0", Src: addr("192.0.2.1"), Dst: addr("192.0.2.11"), Proto: c.proto, Sport: 40000, Dport: c.port})
		if got.DNAT != (c.got != 0) || got.DNAT && got.Target.Port() != c.got {
			t.Errorf("port %d/%s: %v, want %d", c.port, protoName(c.proto), got, c.got)
		}
	}
}
