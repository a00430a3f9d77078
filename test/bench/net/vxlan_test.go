package net

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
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

func buildByHand(s *scenario.Scenario) {
	for n := 1; n <= 2; n++ {
		s.Host(fmt.Sprint("hand", n), fmt.Sprint("192.168.1.20", n))
		s.Netns(fmt.Sprint("r", n))
		s.Netns(fmt.Sprint("e", n))
	}
	s.Shell(scenario.Machine, byHand)
}

// addFirewall makes the hosts of some network namespaces track connections, as each one does that runs Docker.
func addFirewall(s *scenario.Scenario, namespaces ...string) {
	for _, name := range namespaces {
		s.Shell(scenario.Machine, "ip netns exec "+name+` nft -f - <<END
table ip host {
  chain forward { type filter hook forward priority filter; oifname docker0 ct state established accept; }
  chain out { type nat hook postrouting priority srcnat; ip saddr 172.17.0.0/16 masquerade; }
}
END`)
	}
}

// contender is a set of connections over one path. Congestion control makes one connection faster than another for
// its whole life, so each round takes the next.
type contender struct {
	name  string
	conns []net.Conn
}

func dial(t *testing.T, name, client, server, addr string, n int) contender {
	c := contender{name: name}
	for i := range n {
		c.conns = append(c.conns, connect(t, client, server, fmt.Sprint(addr, ":", 7000+i)))
	}
	return c
}

// TestVXLAN: one connection between workloads of two nodes that have a service, beside the same built by hand.
func TestVXLAN(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	connections := 31
	if *debian {
		connections, volume, trips = 7, 1<<20, 50 // nothing else is in these figures
	}
	kinds := []struct {
		name, network string
		contenders    []contender
	}{{name: "overlay vxlan", network: "pods"}, {name: "overlay ethernet", network: "segment"}}
	hosts := []string{"hand1", "hand2"}
	all := scenario.New(t)
	var s *scenario.Scenario
	for i, build := range paired.Builds() {
		s = all.Part(t)
		s.Up(lab.Options{Nodes: 2, Binary: build.Program("nodectl"),
			Nodefile: "network pods 10.244.0.0/16\nnetwork segment 10.50.0.0/16 {\n    overlay ethernet\n}\n"})
		s.Run("node1", "nodectl service add web --port 80 --backend 192.168.1.1")
		hosts = append(hosts, filepath.Base(s.Lab.Node(1).Netns), filepath.Base(s.Lab.Node(2).Netns))
		if i == 0 {
			buildByHand(s)
			kinds[0].contenders = []contender{dial(t, "by hand", "r1", "r2", "10.98.2.2", connections)}
			kinds[1].contenders = []contender{dial(t, "by hand", "e1", "e2", "10.99.0.2", connections)}
		}
		for k, kind := range kinds {
			name, flags := fmt.Sprint(kind.network, i), "--network "+kind.network
			a, b := s.Workload(1, name+"a", flags), s.Workload(2, name+"b", flags)
			kinds[k].contenders = append(kind.contenders, dial(t, build.Name, a.Name, b.Name, b.Addr, connections))
		}
	}
	for _, firewall := range []string{"no firewall", "firewall and NAT on all hosts"} {
		if firewall != "no firewall" {
			addFirewall(s, hosts...)
		}
		for _, kind := range kinds {
			// The flow cache takes a few seconds to find busy workloads.
			for begin := time.Now(); time.Since(begin) < 10*time.Second; time.Sleep(100 * time.Millisecond) {
				for _, c := range kind.contenders {
					rounds(t, c.conns[0])
				}
			}
			compare(t, kind.name+", "+firewall, kind.contenders...)
		}
	}
}

// compare logs the throughput and the round trip of some contenders, as multiples of the first one's.
func compare(t *testing.T, title string, all ...contender) {
	times := func(run func(*testing.T, net.Conn) time.Duration) [][]float64 {
		turns := make([]int, len(all))
		seconds, _ := paired.Run(len(all), time.Minute, func(i int) (float64, error) { // run ends the test itself
			c := all[i].conns[turns[i]%len(all[i].conns)]
			turns[i]++
			run(t, c) // it has been idle
			return run(t, c).Seconds(), nil
		})
		return seconds
	}
	bulk, trip := times(send), times(rounds)
	for i := 1; i < len(all); i++ {
		t.Logf("| %s: %s against %s | throughput %s | round trip %s |", title, all[i].name, all[0].name,
			paired.Of(bulk[0], bulk[i]), paired.Of(trip[i], trip[0]))
	}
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
