package faults

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestOneSegmentOnAllNodes: workloads and a virtual machine are on one Ethernet. The machine's node
// dies, and it starts on another one with its MAC: it keeps its address, and everybody reaches it.
func TestOneSegmentOnAllNodes(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: `network segment 10.50.0.0/16 {
    overlay ethernet
    masquerade
    dhcp
}
`})
	a, b := s.Workload(1, "a", "--network segment"), s.Workload(2, "b", "--network segment --label app=web")
	b.Serve(80)
	lease := filepath.Join(s.Dir(), "lease")
	must(t, os.WriteFile(lease, []byte(`#!/bin/sh
[ "$1" = bound ] || exit 0
ip address flush dev $interface
ip address add $ip/$mask dev $interface
ip route replace default via $router
`), 0o755))
	start := func(node string) string { // of the virtual machine
		s.Netns("vm")
		s.Shell(node, `
ip link add vm-tap type veth peer name eth0 netns vm
ip link set vm-tap master nn-segment up
ip -n vm link set eth0 address 52:54:00:00:00:01 up`)
		s.Until(node, "nft list set bridge nodenet guests", "vm-tap")
		s.Until(scenario.Machine, "ip netns exec vm udhcpc -f -q -n -i eth0 -s "+lease, "lease of")
		return s.Match(s.Run(scenario.Machine, "ip -n vm -4 address show dev eth0"), `inet (\S+)/16`)
	}
	vm := start("node3")
	s.Want(a.Run("ping -c 1 -W 2 "+vm), "ttl=64")

	// A question for an address that is known reaches nobody else.
	dump := s.Start(scenario.Machine, "ip netns exec vm tcpdump -n -l -c 1 -i eth0 arp and broadcast and src "+a.Addr+" and not dst "+a.Addr)
	s.Eventually("tcpdump listens", soon, func() error { return contains(dump.Output(), "listening on") })
	s.Want(a.Run("ping -c 1 -W 2 "+b.Addr), "ttl=64")
	a.Fail("ping -c 1 -W 1 10.50.255.9")
	s.Eventually("the other question arrives", soon, func() error { return contains(dump.Output(), "who-has 10.50.255.9") })

	// Services have their clients' addresses, on this segment and outside.
	s.Run("node1", "nodectl service add web --select app=web --port 80 --node-port 30080")
	vip := s.Match(s.Until("node1", "nodectl service ls", `^web\S* +10\.96`), `(10\.96\.\d+\.\d+)`)
	for who, addr := range map[string]string{"a": a.Addr, "vm": vm} {
		s.Until(scenario.Machine, "ip netns exec "+who+" curl -sS -m 3 http://"+vip+"/", "^b saw "+addr+"$")
	}
	s.Until("outside", "curl -sS -m 3 http://192.168.1.11:30080/", `^b saw 203\.0\.113\.10$`)

	must(t, s.Lab.Kill(t.Context(), "node3", syscall.SIGKILL))
	s.Run("node3", "ip link set eth0 down")
	s.Run(scenario.Machine, "ip netns del vm")
	if again := start("node1"); again != vm {
		t.Errorf("the machine had %s and has %s", vm, again)
	}
	s.Want(b.Run("ping -c 1 -W 5 "+vm), "ttl=64")
	s.Want(s.Run("node2", "ping -c 1 -W 5 "+vm), " 0% packet loss")
	s.Until(scenario.Machine, "ip netns exec vm curl -sS -m 3 http://203.0.113.10/", `^outside saw 192\.168\.1\.11$`)
}
