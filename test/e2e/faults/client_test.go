package faults

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// whoami answers with the client's address on TCP and UDP port 7000 of a namespace.
func whoami(t *testing.T, netns string) {
	t.Helper()
	host := func(a net.Addr) []byte { return []byte(netip.MustParseAddrPort(a.String()).Addr().Unmap().String()) }
	answerWith(t, netns, 7000,
		func(c net.Conn) { _, _ = c.Write(host(c.RemoteAddr())) },
		func(from net.Addr, _ []byte) []byte { return host(from) })
}

// seenAs returns the address that the backend behind an address sees of a client.
func seenAs(netns, network, addr string) (seen string, err error) {
	err = inNetns(netns, func() error {
		c, err := net.DialTimeout(network, addr, 2*time.Second)
		if err != nil {
			return err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(2 * time.Second))
		if network == "udp" {
			c.Write([]byte("?"))
		}
		b := make([]byte, 64)
		n, err := c.Read(b)
		seen = string(b[:n])
		return err
	})
	return seen, err
}

// spoofing drops on the LAN what a cloud's source checks drop: packets from addresses that
// are not the sender's.
func spoofing(s *scenario.Scenario) string {
	rules := "table bridge cloud {\nchain from {\ntype filter hook prerouting priority 0\n"
	for i := 1; i <= 3; i++ {
		rules += fmt.Sprintf("iifname node%d ip saddr != 192.168.1.%d counter drop\n", i, 10+i) +
			fmt.Sprintf("iifname node%d ip6 saddr != { 2001:db8:1::%x, fe80::/10 } counter drop\n", i, 0x10+i)
	}
	return fmt.Sprintf("ip netns exec %s-lan nft '%s}\n}'", s.Lab.Name(), rules)
}

// TestClientKeepsItsAddress: a client outside asks each node for a workload of node2. The
// workload sees the client's own address, and no connection is lost, whatever stands in the way
// of packets that do not return as they came.
func TestClientKeepsItsAddress(t *testing.T) {
	for _, name := range []string{"vxlan", "routes", "routes6"} {
		t.Run(name, func(t *testing.T) {
			overlay, six := strings.CutSuffix(name, "6")
			ips := []string{"192.168.1.%d", "[2001:db8:1::%x]"}
			const prefix6 = "10.244.0.0/16 fd00:10:244::/112"
			nodefile := strings.Replace(pinned, " {", " {\n    overlay "+overlay, 1)
			if overlay == "vxlan" {
				nodefile = strings.Replace(nodefile, "10.244.0.0/16", prefix6, 1)
			} else if !six {
				ips = ips[:1]
			}
			s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: nodefile})
			s.Shell("router", `
ip address add 2001:db8:1::1/64 dev eth0 nodad
ip address add 2001:db8:2::1/64 dev eth1 nodad
sysctl -w net.ipv6.conf.all.forwarding=1`)
			s.Shell("outside", `
ip address add 2001:db8:2::10/64 dev eth0 nodad
ip route add default via 2001:db8:2::1`)
			for i := 1; i <= 3; i++ {
				s.Shell(nodeName(i), fmt.Sprintf(`
ip address add 2001:db8:1::%x/64 dev eth0 nodad
ip route add default via 2001:db8:1::1`, 0x10+i))
			}
			if six { // that underlay is public
				s.Run("node1", "nodectl encryption off")
			}
			for i := 1; i <= 3 && six; i++ { // plain routes need an IPv6 underlay for IPv6
				kill(t, s, nodeName(i), unix.SIGTERM)
				s.Shell(nodeName(i), fmt.Sprintf(`sed -i 's|10.244.0.0/16|%s|; s|^node .*{|&\n    underlay 2001:db8:1::%x|' %s/Nodefile`,
					prefix6, 0x10+i, s.Lab.Node(i).Dir))
				start(t, s, nodeName(i))
			}
			s.Workload(2, "w", "--label app=w")
			whoami(t, "/run/netns/w")
			s.Run("node1", "nodectl service add w --port 7000 --port 7000/udp --select app=w --node-port 30700 --node-port 30700")
			view, err := s.Lab.View("outside")
			must(t, err)
			all := func() error {
				for i := 1; i <= 3; i++ {
					for j, ip := range ips {
						ip := fmt.Sprintf(ip, [...]int{10, 0x10}[j]+i)
						for _, network := range []string{"tcp", "udp"} {
							want := [...]string{"203.0.113.10", "2001:db8:2::10"}[j]
							if seen, err := seenAs(view.Netns, network, ip+":30700"); err != nil || seen != want {
								return fmt.Errorf("%s to %s: the workload saw %q (%v), want %s", network, ip, seen, err, want)
							}
						}
					}
				}
				return nil
			}
			never := func(what string) {
				t.Helper()
				for range 10 {
					if err := all(); err != nil {
						t.Errorf("%s: %v", what, err)
						return
					}
				}
			}
			s.Eventually("every node leads to the workload", soon, all)
			never("nothing in the way")
			if overlay == "vxlan" {
				s.Shell(scenario.Machine, spoofing(s))
				never("source checks of a cloud")
			}
			for i := 1; i <= 3; i++ {
				s.Shell(nodeName(i), "sysctl -w net.ipv4.conf.all.rp_filter=1")
			}
			never("strict rp_filter")
			needs.Program(t, "iptables-nft")
			for i := 1; i <= 3; i++ {
				s.Shell(nodeName(i), docker)
				s.Run(nodeName(i), "nodectl firewall integrate docker")
			}
			never("Docker's rules")
		})
	}
}

// TestStraySegment: a backend on another node sends a segment from outside the window, as an
// old duplicate is. The client's connection goes on.
func TestStraySegment(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	w := s.Workload(2, "w", "--label app=w")
	s.Workload(1, "c", "")
	s.Run("node1", "nodectl service add w --vip 10.96.1.1 --port 7000 --select app=w")
	var l net.Listener
	must(t, inNetns("/run/netns/w", func() (err error) { l, err = net.Listen("tcp4", ":7000"); return err }))
	defer l.Close()
	var c net.Conn
	s.Eventually("the client connects", soon, func() error {
		return inNetns("/run/netns/c", func() (err error) {
			c, err = net.DialTimeout("tcp4", "10.96.1.1:7000", time.Second)
			return err
		})
	})
	defer c.Close()
	server, err := l.Accept()
	must(t, err)
	defer server.Close()
	talk := func() error {
		b := make([]byte, 1)
		for _, x := range [][2]net.Conn{{c, server}, {server, c}} {
			x[1].SetReadDeadline(time.Now().Add(soon))
			if _, err := x[0].Write([]byte("?")); err != nil {
				return err
			}
			if _, err := x[1].Read(b); err != nil {
				return err
			}
		}
		return nil
	}
	must(t, talk())
	sent, received := sequence(t, server.(*net.TCPConn))
	from, to := netip.MustParseAddr(w.Addr), netip.MustParseAddrPort(server.RemoteAddr().String())
	must(t, inNetns("/run/netns/w", func() error {
		raw, err := net.Dial("ip4:tcp", to.Addr().String())
		if err != nil {
			return err
		}
		defer raw.Close()
		_, err = raw.Write(segment(from, to, sent+1<<30, received))
		return err
	}))
	for range 10 {
		must(t, talk())
	}
}

// sequence returns the numbers of the next bytes that a connection sends and receives.
func sequence(t *testing.T, c *net.TCPConn) (sent, received uint32) {
	t.Helper()
	raw, err := c.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) {
		const recvQueue, sendQueue, offWithoutProbe = 1, 2, -1
		set := func(opt, v int) { must(t, unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, opt, v)) }
		set(unix.TCP_REPAIR, 1)
		for queue, n := range map[int]*uint32{sendQueue: &sent, recvQueue: &received} {
			set(unix.TCP_REPAIR_QUEUE, queue)
			v, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUEUE_SEQ)
			must(t, err)
			*n = uint32(v)
		}
		set(unix.TCP_REPAIR, offWithoutProbe)
	}))
	return sent, received
}

// segment is an ACK without data from port 7000.
func segment(from netip.Addr, to netip.AddrPort, seq, ack uint32) []byte {
	b := make([]byte, 20)
	binary.BigEndian.PutUint16(b, 7000)
	binary.BigEndian.PutUint16(b[2:], to.Port())
	binary.BigEndian.PutUint32(b[4:], seq)
	binary.BigEndian.PutUint32(b[8:], ack)
	b[12], b[13] = 5<<4, 1<<4 // header length, ACK
	binary.BigEndian.PutUint16(b[14:], 1000)
	sum := uint32(unix.IPPROTO_TCP + len(b))
	for _, part := range [][]byte{from.AsSlice(), to.Addr().AsSlice(), b} {
		for i := 0; i < len(part); i += 2 {
			sum += uint32(binary.BigEndian.Uint16(part[i:]))
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(b[16:], ^uint16(sum))
	return b
}
