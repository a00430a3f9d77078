package net

import (
	"fmt"
	"io"
	"math"
	"net"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"nodenet/internal/lab"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

// byHand builds on two machines of the LAN what a person types for a VXLAN: routed between two bridges
// (workloads r1, r2), and as a port of the bridge (workloads e1, e2).
const byHand = `
for n in 1 2; do
  [ $n = 1 ] && m=2 || m=1
  ip netns exec hand$n sysctl -qw net.ipv4.ip_forward=1
  for k in r e; do
    [ $k = r ] && id=901 || id=902
    ip -n hand$n link add br-$k address 02:00:00:00:0$n:01 mtu 1450 type bridge
    ip -n hand$n link add vx-$k address 02:00:00:00:0$n:02 mtu 1450 type vxlan id $id dstport 4789 local 192.168.1.20$n nolearning
    ip -n hand$n link add p-$k mtu 1450 type veth peer name eth0 mtu 1450 netns $k$n
    ip -n hand$n link set p-$k master br-$k up
    ip -n hand$n link set br-$k up
    ip -n hand$n link set vx-$k up
    ip -n $k$n link set eth0 address 02:00:00:00:0$n:03 up
  done
  ip -n hand$n address add 10.98.$n.1/24 dev br-r
  ip -n r$n address add 10.98.$n.2/24 dev eth0
  ip -n r$n route add default via 10.98.$n.1
  ip -n hand$n neigh add 192.168.1.20$m lladdr 02:00:00:00:0$m:02 dev vx-r nud permanent
  ip netns exec hand$n bridge fdb add 02:00:00:00:0$m:02 dev vx-r dst 192.168.1.20$m
  ip -n hand$n route add 10.98.$m.0/24 via 192.168.1.20$m dev vx-r onlink
  ip -n hand$n link set vx-e master br-e
  ip -n e$n address add 10.99.0.$n/16 dev eth0
  ip netns exec hand$n bridge fdb append 00:00:00:00:00:00 dev vx-e dst 192.168.1.20$m
  ip netns exec hand$n bridge fdb replace 02:00:00:00:0$m:03 dev vx-e dst 192.168.1.20$m self master static
done`

// firewall makes a host track connections, as each one does that runs Docker.
const firewall = `nft -f - <<END
table ip host {
  chain forward { type filter hook forward priority filter; ct state established accept; }
  chain out { type nat hook postrouting priority srcnat; ip saddr 10.98.0.0/16 ip daddr != 10.98.0.0/16 masquerade; }
}
END`

// TestVXLAN: packets between workloads of two nodes, beside the same built by hand. Both take turns, so that
// other work on the machine is in both.
func TestVXLAN(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: "network pods 10.244.0.0/16\nnetwork segment 10.50.0.0/16 {\n    overlay ethernet\n}\n"})
	for n := 1; n <= 2; n++ {
		s.Host(fmt.Sprint("hand", n), fmt.Sprint("192.168.1.20", n))
		s.Netns(fmt.Sprint("r", n))
		s.Netns(fmt.Sprint("e", n))
	}
	s.Shell(scenario.Machine, byHand)
	turns := 61
	if *debian {
		turns, volume, trips = 31, 1<<20, 50 // nothing else is in these figures
	}
	type pair struct {
		name       string
		ours, hand []net.Conn
	}
	var pairs []pair
	for _, kind := range []struct{ name, network, client, server, addr string }{
		{"overlay vxlan", "pods", "r1", "r2", "10.98.2.2"},
		{"overlay ethernet", "segment", "e1", "e2", "10.99.0.2"},
	} {
		a, b := s.Workload(1, kind.network+"1", "--network "+kind.network), s.Workload(2, kind.network+"2", "--network "+kind.network)
		p := pair{name: kind.name}
		for i := range turns { // congestion control makes one connection faster than another for its whole life
			port := fmt.Sprint(":", 7000+i)
			p.ours = append(p.ours, connect(t, a.Name, b.Name, b.Addr+port))
			p.hand = append(p.hand, connect(t, kind.client, kind.server, kind.addr+port))
		}
		pairs = append(pairs, p)
	}
	for _, hosts := range []string{"no firewall", "firewall and NAT on all hosts"} {
		if hosts != "no firewall" {
			for _, n := range []string{"1", "2"} {
				s.Shell("node"+n, firewall)
				s.Shell(scenario.Machine, "ip netns exec hand"+n+" "+firewall)
			}
		}
		for _, p := range pairs {
			// The flow cache takes a few seconds to find busy workloads.
			for begin := time.Now(); time.Since(begin) < 10*time.Second; time.Sleep(100 * time.Millisecond) {
				rounds(t, p.ours[0])
				rounds(t, p.hand[0])
			}
			low, mid, high := compare(t, send, p.hand, p.ours)
			t.Logf("| %s, %s: throughput | %.3f | %.3f to %.3f |", p.name, hosts, mid, low, high)
			low, mid, high = compare(t, rounds, p.ours, p.hand)
			t.Logf("| %s, %s: round trip | %.3f | %.3f to %.3f |", p.name, hosts, mid, low, high)
		}
	}
}

// compare returns how many times as long run takes on a as on b: the median, and the interval in which the true
// median is in 95 of 100 runs (sign test).
func compare(t *testing.T, run func(*testing.T, net.Conn) time.Duration, a, b []net.Conn) (low, mid, high float64) {
	turns := len(a)
	var ratios []float64
	for i := range turns {
		var took [2]time.Duration
		for j := range took { // each comes first half of the time
			c := [...]net.Conn{a[i], b[i]}[(i+j)%2]
			run(t, c) // it has been idle
			took[(i+j)%2] = run(t, c)
		}
		ratios = append(ratios, float64(took[0])/float64(took[1]))
	}
	slices.Sort(ratios)
	half := int(math.Ceil(math.Sqrt(float64(turns))))
	return ratios[turns/2-half], ratios[turns/2], ratios[turns/2+half]
}

// inside runs f in a network namespace.
func inside(t *testing.T, name string, f func() error) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		ns, err := netns.GetFromName(name)
		if err == nil {
			defer ns.Close()
			err = netns.Set(ns)
		}
		if err == nil {
			err = f()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		t.Fatalf("in %s: %v", name, err)
	}
}

// Of one measurement.
var (
	volume = 48 << 20 // bytes
	trips  = 300
)

// connect returns a connection from a workload to another one, which takes volume bytes and answers with one,
// or answers each single byte.
func connect(t *testing.T, client, server, addr string) (c net.Conn) {
	t.Helper()
	inside(t, server, func() error {
		l, err := net.Listen("tcp4", addr)
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			in, err := l.Accept()
			if err != nil {
				return
			}
			defer in.Close()
			b := make([]byte, 1)
			for {
				if _, err := io.ReadFull(in, b); err != nil {
					return
				}
				if b[0] == 'v' {
					if _, err := io.CopyN(io.Discard, in, int64(volume)); err != nil {
						return
					}
				}
				if _, err := in.Write(b); err != nil {
					return
				}
			}
		}()
		return nil
	})
	inside(t, client, func() (err error) {
		c, err = net.DialTimeout("tcp4", addr, 20*time.Second)
		return err
	})
	t.Cleanup(func() { c.Close() })
	return c
}

func send(t *testing.T, c net.Conn) time.Duration {
	begin, b := time.Now(), make([]byte, 1<<18)
	_, err := c.Write([]byte{'v'})
	for sent := 0; sent < volume && err == nil; sent += len(b) {
		_, err = c.Write(b)
	}
	if err == nil {
		_, err = io.ReadFull(c, b[:1])
	}
	if err != nil {
		t.Fatal(err)
	}
	return time.Since(begin)
}

func rounds(t *testing.T, c net.Conn) time.Duration {
	begin, b := time.Now(), []byte{'r'}
	for range trips {
		_, err := c.Write(b)
		if err == nil {
			_, err = io.ReadFull(c, b)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return time.Since(begin)
}
