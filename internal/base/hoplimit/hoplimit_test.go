package hoplimit

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

const sent = 177

var sender = net.Dialer{Control: func(network, _ string, raw syscall.RawConn) (failed error) {
	err := raw.Control(func(fd uintptr) {
		if network == "tcp4" || network == "udp4" {
			failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TTL, sent)
		} else {
			failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS, sent)
		}
	})
	return errors.Join(err, failed)
}}

// sockets has one of each IP version.
var sockets = []struct{ listen, client string }{
	{"127.0.0.1:0", "127.0.0.1"}, {"[::1]:0", "::1"},
}

func dial(t *testing.T, from string, to net.Addr) net.Conn {
	t.Helper()
	port := netip.MustParseAddrPort(to.String()).Port()
	c, err := sender.DialContext(t.Context(), to.Network(), netip.AddrPortFrom(netip.MustParseAddr(from), port).String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestOfConn(t *testing.T) {
	for _, s := range sockets {
		ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", s.listen)
		if err != nil {
			t.Fatal(err)
		}
		dial(t, s.client, ln.Addr())
		c, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if got := OfConn(c); got != sent {
			t.Errorf("%+v: hop limit %d, want %d", s, got, sent)
		}
		_ = c.Close()
		_ = ln.Close()
	}
}

func TestOfDatagram(t *testing.T) {
	for _, s := range sockets {
		c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort(s.listen)))
		if err != nil {
			t.Fatal(err)
		}
		if err := Request(c); err != nil {
			t.Fatal(err)
		}
		if _, err := dial(t, s.client, c.LocalAddr()).Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		control := make([]byte, Space)
		_, n, _, _, err := c.ReadMsgUDPAddrPort(make([]byte, 1), control)
		if got := In(control[:n]); err != nil || got != sent {
			t.Errorf("%+v: hop limit %d, want %d: %v", s, got, sent, err)
		}
		_ = c.Close()
	}
}
