package faults

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestDrainEnds: a drain waits only for connections that exist, and its deadline ends those. A UDP sender that keeps
// its socket gets another backend (moby/moby#36878).
func TestDrainEnds(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	in := func(name string, do func() error) {
		t.Helper()
		must(t, netns.In("/run/netns/"+name, do))
	}
	serve := func(node int, name string) (l net.Listener, p net.PacketConn) {
		s.Workload(node, name, "--label app=db")
		in(name, func() (err error) { l, err = net.Listen("tcp", ":80"); return err })
		in(name, func() (err error) { p, err = net.ListenPacket("udp", ":80"); return err })
		t.Cleanup(func() { must(t, errors.Join(l.Close(), p.Close())) })
		return l, p
	}
	dial := func(from, network string) (c net.Conn) {
		in(from, func() (err error) { c, err = net.DialTimeout(network, "10.96.1.1:80", soon); return err })
		t.Cleanup(func() { c.Close() })
		return c
	}
	arrives := func(c net.Conn, at net.PacketConn) (from net.Addr) {
		t.Helper()
		s.Eventually("a datagram arrives", soon, func() error {
			_, sent := c.Write([]byte("x"))
			must(t, errors.Join(sent, at.SetReadDeadline(time.Now().Add(100*time.Millisecond))))
			for {
				var err error
				if _, from, err = at.ReadFrom(make([]byte, 1)); err != nil || from.String() == c.LocalAddr().String() {
					return err
				}
			}
		})
		return from
	}
	s.Workload(1, "client", "")
	s.Workload(1, "brief", "")
	listener, old := serve(2, "old")
	s.Run("node1", "nodectl service add db --vip 10.96.1.1 --port 80 --port 80/udp --select app=db")
	s.Until("node1", "nodectl service ls", ` 1/1`)
	converged(t, s)

	dial("client", "tcp")
	lost, err := listener.Accept()
	must(t, err)
	pool, session, oneWay := dial("client", "tcp"), dial("client", "udp"), dial("client", "udp")
	dial("brief", "tcp")
	_, err = old.WriteTo([]byte("x"), arrives(session, old))
	must(t, err)
	arrives(oneWay, old)

	t.Log("one connection loses its client, and one its server's socket, without a packet")
	s.Run("node1", "nodectl detach brief")
	s.Run(scenario.Machine, "ip -n old route add blackhole 10.244.1.0/24")
	must(t, errors.Join(lost.(*net.TCPConn).SetLinger(0), lost.Close()))
	s.Run(scenario.Machine, "ip -n old route del blackhole 10.244.1.0/24")

	_, spare := serve(1, "spare")
	s.Run("node1", "nodectl node drain node2 --detach")
	arrives(oneWay, spare)
	s.Eventually("the drain waits for the pool and the session", soon, func() error {
		arrives(session, old)
		if out := s.Fail("node1", "nodectl node drain node2 --timeout 1ms"); !strings.Contains(out, " 2 connections left") {
			return errors.New(out)
		}
		return nil
	})

	s.Want(s.Run("node1", "nodectl node drain node2 --deadline 1s"), "^node2 is drained and idle$")
	arrives(session, spare)
	must(t, pool.SetReadDeadline(time.Now().Add(soon)))
	if _, err := pool.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the idle connection: %v, want a reset", err)
	}
	s.Fail("node1", "nodectl node drain node2 --undo --deadline 1s")
	s.Run("node1", "nodectl node drain node2 --undo")
	s.Want(s.Run("node1", "nodectl service ls"), ` 2/2`)
}
