package loopback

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
	"nodenet/test/harness/needs"
)

// TestLoopbackPortReserved: somebody else may have a published port, on all addresses
// too, and bind it later. If the port for the listener is taken, the next one is.
func TestLoopbackPortReserved(t *testing.T) {
	defer goleak.VerifyNone(t)
	for _, proto := range []string{"tcp", "udp"} {
		t.Run(proto, func(t *testing.T) {
			t.Cleanup(func() { goleak.VerifyNone(t) })
			target, at := echoServer(t), freePort(t, proto)
			if proto == "udp" {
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
			l := New(slog.New(slog.DiscardHandler), nil, nil)
			defer l.Close()
			p := published(proto, at, target)
			l.Set([]Port{p})
			if problems := l.Problems(); len(problems) != 0 {
				t.Errorf("problems: %q", problems)
			}
			real := l.Listener(p)
			if real.Port() != listenerPort(at.Port(), 1) {
				t.Errorf("served at %s, want the port after %s", real, served(at))
			}
			c, err := net.Dial(proto, real.String())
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
	l := New(slog.New(slog.DiscardHandler), nil, nil)
	defer l.Close()
	l.Set([]Port{{Proto: "tcp", At: at, Target: netip.MustParseAddrPort(srv.Addr().String())}})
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
		if s, err := bind(network, served(at)); err == nil {
			s.Close()
			return at
		}
	}
}

func bind(proto string, at netip.AddrPort) (fdstore.Socket, error) {
	return New(nil, nil, nil).listenAt(proto, at)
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
	l := New(slog.New(slog.DiscardHandler), nil, nil)
	defer l.Close()
	l.Set([]Port{{Proto: "tcp", At: at, Target: target}})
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
	l := New(slog.New(slog.DiscardHandler), nil, nil)
	defer l.Close()
	l.Set([]Port{{Proto: "tcp", At: at, Target: target}})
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
	l := New(slog.New(slog.DiscardHandler), nil, nil)
	defer l.Close()
	l.Set([]Port{{Proto: "udp", At: at, Target: target}})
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

// eventually waits for a condition.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out: %s", what)
		}
	}
}
