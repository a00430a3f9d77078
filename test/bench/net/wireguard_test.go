package net

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

// wireGuardByHand connects two machines of the LAN by the devices wg1 and wg2. The workloads r1 and r2 are routed
// straight into them, as a person would do it. The workloads e1 and e2 have a VXLAN inside, as nodenet does.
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

// TestWireGuard: packets between workloads of two encrypted nodes, beside the same kind of WireGuard set up by hand.
func TestWireGuard(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	needs.Program(t, "wg")
	s := scenario.Up(t, lab.Options{Nodes: 2, Encrypt: true})
	kind := "the kernel's WireGuard"
	for n := 1; n <= 2; n++ {
		hand, dev := s.Host(fmt.Sprint("hand", n), fmt.Sprint("192.168.1.20", n)), fmt.Sprint("wg", n)
		s.Netns(fmt.Sprint("r", n))
		s.Netns(fmt.Sprint("e", n))
		if _, err := hand.Exec("ip link add " + dev + " type wireguard"); err != nil {
			needs.Program(t, "wireguard-go")
			kind, _, _ = strings.Cut(s.Run(scenario.Machine, "wireguard-go --version"), "\n")
			hand.Start("wireguard-go -f " + dev)
			s.Until(scenario.Machine, "ip netns exec "+hand.Name+" wg show "+dev)
		}
	}
	s.Shell(scenario.Machine, wireGuardByHand)
	turns := 31
	defer func(v, n int) { volume, trips = v, n }(volume, trips)
	volume, trips = 8<<20, 40
	if *debian {
		turns, volume, trips = 11, 1<<20, 20 // nothing else is in these figures
	}
	routed := dial(t, "routes by hand", "r1", "r2", "10.98.2.2", turns)
	vxlan := dial(t, "VXLAN by hand", "e1", "e2", "10.99.2.2", turns)
	var builds []contender
	for i, build := range paired.Builds() {
		if i > 0 {
			s = s.Part(t)
			s.Up(lab.Options{Nodes: 2, Encrypt: true, Binary: build.Program("nodectl")})
		}
		a, b := s.Workload(1, fmt.Sprint("a", i), ""), s.Workload(2, fmt.Sprint("b", i), "")
		builds = append(builds, dial(t, build.Name, a.Name, b.Name, b.Addr, turns))
	}
	compare(t, kind, append([]contender{routed, vxlan}, builds...)...)
	compare(t, kind, append([]contender{vxlan}, builds...)...)
}
