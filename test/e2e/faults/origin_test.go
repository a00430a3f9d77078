package faults

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestWorkloadCannotDeceiveNeighbours: a workload claims the gateway's address, and
// to be the IPv6 router. Its neighbours believe it only if it is trusted.
func TestWorkloadCannotDeceiveNeighbours(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	victim := s.Workload(1, "victim", "")
	// Else news within a second is ignored, and routers are ignored by a workload without IPv6.
	victim.Run("sysctl -qw net.ipv4.neigh.eth0.locktime=0 net.ipv6.conf.eth0.accept_ra=1")
	for _, w := range []*scenario.Workload{s.Workload(1, "thief", ""), s.Workload(1, "router", "--trusted")} {
		victim.Run("ping -c1 -W2 10.244.0.1")
		send(t, w.Name, func(mac net.HardwareAddr) [][]byte {
			return [][]byte{claim(mac, netip.MustParseAddr("10.244.0.1")), advertisement(mac)}
		})
		s.Want(w.Run("ping -c1 -W2 "+victim.Addr), ` 0% packet loss`) // after the frames, on the same way
		mac := strings.Fields(w.Run("cat /sys/class/net/eth0/address"))[0]
		deceived := func() error {
			neighbours, err := victim.Exec("ip neigh show 10.244.0.1")
			if err != nil {
				return err
			}
			routes, err := victim.Exec("ip -6 route show default")
			if err != nil {
				return err
			}
			if !strings.Contains(neighbours, mac) || !strings.Contains(routes, "proto ra") {
				return fmt.Errorf("neighbours: %s, IPv6 routes: %s", neighbours, routes)
			}
			return nil
		}
		if w.Name == "router" {
			s.Eventually("the trusted workload is believed", soon, deceived)
			continue
		}
		out, _ := victim.Exec("ip neigh; ip -6 route show default")
		if strings.Contains(out, "10.244.0.1 dev eth0 lladdr "+mac) || strings.Contains(out, "proto ra") {
			t.Errorf("the neighbour believes %s (%s):\n%s", w.Name, mac, out)
		}
	}
}

// claim is an ARP reply to everybody, by which mac has an address.
func claim(mac net.HardwareAddr, a netip.Addr) []byte {
	b := append([]byte{255, 255, 255, 255, 255, 255}, mac...)
	b = append(b, 8, 6, 0, 1, 8, 0, 6, 4, 0, 2)
	b = append(append(b, mac...), a.AsSlice()...)
	return append(append(b, 255, 255, 255, 255, 255, 255), a.AsSlice()...)
}

// advertisement is a router advertisement (RFC 4861 §4.2) without options.
func advertisement(mac net.HardwareAddr) []byte {
	icmp := []byte{134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0}
	ends := append(netip.MustParseAddr("fe80::66").AsSlice(), netip.MustParseAddr("ff02::1").AsSlice()...)
	sum := uint32(len(icmp) + unix.IPPROTO_ICMPV6)
	for _, part := range [][]byte{ends, icmp} {
		for i := 0; i < len(part); i += 2 {
			sum += uint32(binary.BigEndian.Uint16(part[i:]))
		}
	}
	sum = sum&0xffff + sum>>16
	binary.BigEndian.PutUint16(icmp[2:], ^uint16(sum+sum>>16))
	b := append([]byte{0x33, 0x33, 0, 0, 0, 1}, mac...)
	b = append(b, 0x86, 0xdd, 0x60, 0, 0, 0, 0, byte(len(icmp)), unix.IPPROTO_ICMPV6, 255)
	return append(append(b, ends...), icmp...)
}

// send sends frames from eth0 of a network namespace.
func send(t *testing.T, name string, frames func(net.HardwareAddr) [][]byte) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		done <- func() error {
			f, err := os.Open("/run/netns/" + name)
			if err != nil {
				return err
			}
			defer f.Close()
			if err := unix.Setns(int(f.Fd()), unix.CLONE_NEWNET); err != nil {
				return err
			}
			link, err := net.InterfaceByName("eth0")
			if err != nil {
				return err
			}
			fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			defer unix.Close(fd)
			for _, b := range frames(link.HardwareAddr) {
				if err := unix.Sendto(fd, b, 0, &unix.SockaddrLinklayer{Ifindex: link.Index}); err != nil {
					return err
				}
			}
			return nil
		}()
	}()
	must(t, <-done)
}
