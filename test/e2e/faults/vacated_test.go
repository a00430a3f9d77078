package faults

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestOpenFlowsOfRemovedNodeStayInside: a removed node's block has no route, so its flows could take the default one.
func TestOpenFlowsOfRemovedNodeStayInside(t *testing.T) {
	for _, overlay := range []string{"vxlan", "auto"} {
		t.Run(overlay, func(t *testing.T) {
			s := scenario.Up(t, lab.Options{Nodes: 2, Stopped: true,
				Nodefile: "network pods 10.244.0.0/16 fd00:244::/112 {\noverlay " + overlay + "\n}\n"})
			siteUses(s)
			start(t, s, "node1", "node2")
			stays, goes := s.Workload(1, "stays", ""), s.Workload(2, "goes", "")
			converged(t, s)
			goes.Echo(80)
			var open, ofHost []net.Conn
			for i, pair := range [][2]string{{stays.Addr, goes.Addr}, {twinOf(stays), twinOf(goes)}} {
				out, in := 5000+2*i, 5001+2*i
				near, far := datagramPair(t, stays, goes, pair, out)
				exchange(t, near, far)
				open = append(open, near)
				near, far = datagramPair(t, stays, goes, pair, in)
				exchange(t, far, near)
				open = append(open, near)
				ofHost = append(ofHost, connectFrom(t, s.Lab.Name()+"-node1", pair[1]), hostDatagrams(t, s, pair[1]))
			}

			kill(t, s, "node2", unix.SIGKILL)
			s.Until("node1", "nodectl peers", `^node2 +dead`)
			s.Run("node1", "nodectl node forget node2 --force")
			s.Applied(1)
			s.Until("node1", "ip route get "+goes.Addr, `via 192\.168\.1\.50`)
			s.Until("node1", "ip route get "+twinOf(goes), `via fd00:1::50`)

			site := s.Existing("site")
			site.Run(`nft 'add table inet t { chain c { type filter hook prerouting priority 0; udp dport 5000-5003 counter; }; }'`)
			for _, c := range open {
				_, err := c.Write([]byte("private"))
				must(t, err)
			}
			for _, c := range ofHost {
				want := map[string]error{"tcp": unix.ECONNABORTED, "udp": unix.EDESTADDRREQ}[c.RemoteAddr().Network()]
				if _, err := c.Write([]byte("private")); !errors.Is(err, want) {
					t.Errorf("the host's connection to %s: %v, want %v", c.RemoteAddr(), err, want)
				}
			}
			s.Run("node1", curlTo("192.168.1.50")) // the datagrams would have arrived before it
			s.Want(site.Run("nft list table inet t"), "packets 0 ")
		})
	}
}

// hostDatagrams returns a connected socket of node1.
func hostDatagrams(t *testing.T, s *scenario.Scenario, peer string) (c net.Conn) {
	t.Helper()
	must(t, netns.In("/run/netns/"+s.Lab.Name()+"-node1", func() (err error) {
		c, err = new(net.Dialer).DialContext(t.Context(), "udp", net.JoinHostPort(peer, "5000"))
		return err
	}))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// twinOf returns a workload's address in fd00:244::/112.
func twinOf(w *scenario.Workload) string {
	a := netip.MustParseAddr(w.Addr).As4()
	return fmt.Sprintf("fd00:244::%x%02x", a[2], a[3])
}

// datagramPair returns two connected sockets with the same port, at two addresses of the workloads.
func datagramPair(t *testing.T, a, b *scenario.Workload, addrs [2]string, port int) (atA, atB net.Conn) {
	t.Helper()
	open := func(w *scenario.Workload, peer string) (c net.Conn) {
		dialer := net.Dialer{LocalAddr: &net.UDPAddr{Port: port}}
		must(t, w.Do(func() (err error) {
			c, err = dialer.DialContext(t.Context(), "udp", net.JoinHostPort(peer, strconv.Itoa(port)))
			return err
		}))
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	return open(a, addrs[1]), open(b, addrs[0])
}

// exchange sends a datagram each way, which establishes the flow.
func exchange(t *testing.T, client, server net.Conn) {
	t.Helper()
	for _, way := range [][2]net.Conn{{client, server}, {server, client}} {
		_, err := way[0].Write([]byte("hello"))
		must(t, err)
		must(t, way[1].SetReadDeadline(time.Now().Add(soon)))
		_, err = way[1].Read(make([]byte, 16))
		must(t, err)
	}
}
