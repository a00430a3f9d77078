package faults

import (
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestReservedPorts: container runtimes bind a published port without ever accepting,
// before the container is attached (nerdctl) or after (Podman 4). The port works all
// the same, and a port that a server has is still refused.
func TestReservedPorts(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: `network pods 10.244.0.0/16 fd00:10:244::/112
services 10.96.0.0/12 fd00:10:96::/108
`})
	node := s.Lab.Node(1).Netns
	s.Host("client", "192.168.1.3")
	s.Run("node1", "ip address add fd00:1::11/64 dev eth0 nodad")
	s.Run(scenario.Machine, "ip -n client address add fd00:1::3/64 dev eth0 nodad")
	s.Netns("web")
	answer(t, "/run/netns/web", 80)

	reserve(t, node, 8081, unix.SOCK_STREAM, true)
	reserve(t, node, 8081, unix.SOCK_DGRAM, false)
	reserve(t, node, 8082, unix.SOCK_STREAM, false) // bound, and does not listen
	s.Attach(1, "web", "--publish 8081:80/tcp --publish 8081:80/udp --publish 8082:80 --publish 8083:80/tcp --publish 8083:80/udp")
	reserve(t, node, 8083, unix.SOCK_STREAM, true)
	reserve(t, node, 8083, unix.SOCK_DGRAM, false)

	for _, to := range []struct {
		port    int
		network string
	}{{8081, "tcp"}, {8081, "udp"}, {8082, "tcp"}, {8083, "tcp"}, {8083, "udp"}} {
		for _, from := range []struct{ netns, host string }{
			{node, "127.0.0.1"}, {node, "::1"}, {node, "192.168.1.11"}, {node, "fd00:1::11"},
			{"/run/netns/client", "192.168.1.11"}, {"/run/netns/client", "fd00:1::11"},
		} {
			at := net.JoinHostPort(from.host, fmt.Sprint(to.port))
			s.Eventually(fmt.Sprintf("%s %s answers in %s", to.network, at, from.netns), soon, func() error {
				return inNetns(from.netns, func() error { return echoed(to.network, at) })
			})
		}
	}

	// The node has looked at the new sockets, at the latest when doctor does.
	s.Want(s.Run("node1", "nodectl doctor"), `no process of the host has a published port`)
	s.Reject(s.Run("node1", "nodectl status"), `(?m)^ports`)

	answer(t, node, 8090)
	s.Want(s.Fail("node1", "nodectl publish add 8090 10.244.0.2:80"), `port 8090/tcp of this host is in use: .* listens on`)
	s.Want(s.Fail("node1", "nodectl publish add 8090/udp 10.244.0.2:80"), `port 8090/udp of this host is in use: .* is bound to`)
}

// reserve binds a port on all addresses of a namespace, for IPv4 and for IPv6 alone, and
// takes nothing that arrives.
func reserve(t *testing.T, netns string, port, kind int, listen bool) {
	t.Helper()
	must(t, inNetns(netns, func() error {
		for _, at := range []unix.Sockaddr{&unix.SockaddrInet4{Port: port}, &unix.SockaddrInet6{Port: port}} {
			family := unix.AF_INET
			if _, six := at.(*unix.SockaddrInet6); six {
				family = unix.AF_INET6
			}
			fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			t.Cleanup(func() { unix.Close(fd) })
			if family == unix.AF_INET6 {
				err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1)
			}
			if err = errors.Join(err, unix.Bind(fd, at)); err == nil && listen {
				err = unix.Listen(fd, 128)
			}
			if err != nil {
				return fmt.Errorf("reserve port %d: %w", port, err)
			}
		}
		return nil
	}))
}

// answer sends back what arrives on a port of a namespace, by TCP and UDP, until the test ends.
func answer(t *testing.T, netns string, port int) {
	t.Helper()
	answerWith(t, netns, port, func(c net.Conn) { _, _ = io.Copy(c, c) }, func(_ net.Addr, b []byte) []byte { return b })
}

// answerWith answers connections and datagrams on a port of a namespace until the test ends.
func answerWith(t *testing.T, netns string, port int, tcp func(net.Conn), udp func(from net.Addr, b []byte) []byte) {
	t.Helper()
	must(t, inNetns(netns, func() error {
		l, err := net.Listen("tcp", fmt.Sprintf(":%d", port))
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		// IPv4 and IPv6 by sockets of their own: an answer leaves from the address that was asked.
		for _, network := range []string{"udp4", "udp6"} {
			u, err := net.ListenPacket(network, fmt.Sprintf(":%d", port))
			if err != nil {
				return err
			}
			t.Cleanup(func() { u.Close() })
			go func() {
				b := make([]byte, 100)
				for {
					n, from, err := u.ReadFrom(b)
					if err != nil {
						return
					}
					_, _ = u.WriteTo(udp(from, b[:n]), from)
				}
			}()
		}
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() { defer c.Close(); tcp(c) }()
			}
		}()
		return nil
	}))
}

// echoed asks such a server.
func echoed(network, at string) error {
	c, err := net.DialTimeout(network, at, 2*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(2 * time.Second))
	if _, err := c.Write([]byte("hello")); err != nil {
		return err
	}
	b := make([]byte, 5)
	if _, err := io.ReadFull(c, b); err != nil || string(b) != "hello" {
		return fmt.Errorf("got %q, %v", b, err)
	}
	return nil
}
