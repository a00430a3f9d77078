package net

import (
	"fmt"
	"net/netip"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

// wireGuardByHand connects two machines of the LAN by the devices wg1 and wg2. The workloads r1 and r2 are routed
// straight into them, as a person would do it. The workloads e1 and e2 have a VXLAN inside.
const wireGuardByHand = `
umask 077; wg genkey >key1; wg genkey >key2
for n in 1 2; do
  [ $n = 1 ] && m=2 || m=1
  ip netns exec hand$n sysctl -qw net.ipv4.ip_forward=1
  ip netns exec hand$n wg set wg$n listen-port 51820 private-key key$n \
    peer "$(wg pubkey <key$m)" endpoint 192.168.1.20$m:51820 allowed-ips 10.97.0.$m/32,10.98.$m.0/24
  ip -n hand$n address add 10.97.0.$n/24 dev wg$n
  ip -n hand$n link set wg$n mtu 1420 up
  for k in r e; do
    [ $k = r ] && mtu=1420 net=10.98 || mtu=1370 net=10.99
    ip -n hand$n link add br-$k mtu $mtu up type bridge
    ip -n hand$n link add p-$k mtu $mtu type veth peer name eth0 mtu $mtu netns $k$n
    ip -n hand$n link set p-$k master br-$k up
    ip -n hand$n address add $net.$n.1/24 dev br-$k
    ip -n $k$n link set eth0 up
    ip -n $k$n address add $net.$n.2/24 dev eth0
    ip -n $k$n route add default via $net.$n.1
  done
  ip -n hand$n route add 10.98.$m.0/24 dev wg$n
  ip -n hand$n link add vx mtu 1370 up type vxlan id 901 dstport 4789 local 10.97.0.$n remote 10.97.0.$m
  ip -n hand$n address add 10.99.0.$n/24 dev vx
  ip -n hand$n route add 10.99.$m.0/24 via 10.99.0.$m
done`

// encryptedCPU returns the microseconds of CPU for each round trip. WireGuard's processes use all cores, so time is not
// CPU time. But the virtual machine's clock counts the instructions of its one processor, whatever they are for.
func (p *path) encryptedCPU(l load) (float64, error) {
	if *debian {
		alone := *p
		alone.daemons = nil
		return alone.measure(l)
	}
	before := processor() + p.daemonTime()
	_, err := p.measure(l)
	spent := processor() + p.daemonTime() - before
	return spent.Seconds() * 1e6 / float64(l.connections*l.trips), err
}

// TestWireGuard measures the CPU time of a round trip and a megabyte through a VIP of an encrypted cluster, beside
// the same kind of WireGuard set up by hand, on hosts without any rule.
func TestWireGuard(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	needs.Program(t, "wg")
	var paths []path
	all := scenario.New(t)
	for i, build := range paired.Builds() {
		s := all.Part(t)
		s.Up(lab.Options{Nodes: 2, Encrypt: true, Binary: build.Program("nodectl")})
		if i == 0 {
			paths = encryptedByHand(s)
		}
		p := inCluster(s, byVIP, i)
		p.name = build.Name
		for n := 1; n <= 2; n++ {
			for _, process := range s.Lab.Node(n).WireGuard() {
				p.daemons = append(p.daemons, process.PID)
			}
		}
		paths = append(paths, p)
	}
	kind := "the kernel's WireGuard"
	if len(paths[0].daemons) > 0 {
		kind = "WireGuard in user space"
	} else if !*debian {
		t.Log("| the kernel's WireGuard works in threads of its own, so only the virtual machine measures it |")
		return
	}

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * len(paths))) // none is taken from a thread in a system call
	for _, p := range paths {
		p.serve(t)
	}
	warmUp(t, paths)
	for _, l := range []load{
		{name: "round trip", connections: 1, trips: 300},
		{name: "megabyte", connections: 1, trips: 15, megabytes: true},
	} {
		measure := func(i int) (float64, error) { return paths[i].encryptedCPU(l) }
		micros, err := paired.Run(len(paths), time.Minute, measure)
		if err != nil {
			t.Fatal(err)
		}
		for i, p := range paths {
			t.Logf("| %s, %s, %s | %.1f µs | %s |", kind, l.name, p.name, paired.Median(micros[i]),
				paired.Of(micros[i], micros[0]))
		}
	}
}

// encryptedByHand builds wireGuardByHand, and returns its routed path and the one with VXLAN.
func encryptedByHand(s *scenario.Scenario) []path {
	var processes []int
	for n := 1; n <= 2; n++ {
		hand := s.Host(fmt.Sprint("hand", n), fmt.Sprint("192.168.1.20", n))
		dev := fmt.Sprint("wg", n)
		s.Netns(fmt.Sprint("r", n))
		s.Netns(fmt.Sprint("e", n))
		if _, err := hand.Exec("ip link add " + dev + " type wireguard"); err != nil {
			needs.Program(s.T(), "wireguard-go")
			hand.Start("wireguard-go -f " + dev)
			s.Until(scenario.Machine, "ip netns exec "+hand.Name+" wg show "+dev)
			processes = append(processes, processesIn(s, hand.Name)...)
		}
	}
	s.Shell(scenario.Machine, wireGuardByHand)
	byHand := func(name, workloads, addr string) path {
		return path{name: name, client: "/run/netns/" + workloads + "1", server: "/run/netns/" + workloads + "2",
			addr: netip.MustParseAddr(addr), daemons: processes}
	}
	return []path{byHand("routes by hand", "r", "10.98.2.2"), byHand("VXLAN by hand", "e", "10.99.2.2")}
}

func processesIn(s *scenario.Scenario, namespace string) (pids []int) {
	for field := range strings.FieldsSeq(s.Run(scenario.Machine, "ip netns pids "+namespace)) {
		if pid, err := strconv.Atoi(field); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
