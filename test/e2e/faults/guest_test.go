package faults

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// guest is a machine on a node's bridge that nodenet knows only by its port.
type guest struct {
	s    *scenario.Scenario
	name string
}

// plug does what libvirt does with the tap of a virtual machine.
func plug(s *scenario.Scenario, name string) guest {
	s.Netns(name)
	s.Shell("node1", fmt.Sprintf(`
ip link add %[1]s-tap type veth peer name eth0 netns %[1]s
ip link set %[1]s-tap master nn-pods up
ip -n %[1]s link set eth0 up`, name))
	return guest{s, name}
}

func (g guest) exec(cmdline string) string { return "ip netns exec " + g.name + " " + cmdline }
func (g guest) Run(cmdline string) string  { return g.s.Run(scenario.Machine, g.exec(cmdline)) }
func (g guest) Fail(cmdline string) string { return g.s.Fail(scenario.Machine, g.exec(cmdline)) }

// TestMachinesCannotDeceiveEachOther: a virtual machine without a lease claims the addresses of
// the gateway and of its neighbour, and an address that nobody gave it.
func TestMachinesCannotDeceiveEachOther(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: `network pods 10.244.0.0/16 {
    block 24
    pin 10.244.{$NODENET_INDEX}.0/24
    dhcp
}
`})
	victim, thief := plug(s, "victim"), plug(s, "thief")
	s.Eventually("the bridge knows its ports", soon, func() error {
		out, err := s.Exec("node1", "nft list set bridge nodenet guests")
		if err != nil || !strings.Contains(out, "victim-tap") || !strings.Contains(out, "thief-tap") {
			return fmt.Errorf("%s (%v)", out, err)
		}
		return nil
	})
	// It can use its lease at once.
	lease := filepath.Join(s.Dir(), "lease")
	must(t, os.WriteFile(lease, []byte(`#!/bin/sh
[ "$1" = bound ] || exit 0
ip address add $ip/$mask dev $interface
ping -c1 -W1 $router
`), 0o755))
	s.Want(victim.Run("udhcpc -f -q -n -i eth0 -s "+lease), " 0% packet loss")
	address := strings.Fields(victim.Run("ip -o -4 address show dev eth0"))[3]
	own, _, _ := strings.Cut(address, "/")

	victim.Run("sysctl -qw net.ipv4.neigh.eth0.locktime=0") // else news within a second is ignored
	gateway := netip.MustParseAddr("10.244.1.1")
	mac := strings.Fields(thief.Run("cat /sys/class/net/eth0/address"))[0]
	send(t, "thief", func(mac net.HardwareAddr) [][]byte {
		return [][]byte{claim(mac, gateway), claim(mac, netip.MustParseAddr(own)), advertisement(mac)}
	})
	thief.Run("ip address add 10.244.1.200/24 dev eth0")
	thief.Fail("ping -c1 -W1 10.244.1.1")
	s.Want(victim.Run("ping -c1 -W2 10.244.1.1"), " 0% packet loss")
	for _, out := range []string{victim.Run("sh -c 'ip neigh; ip -6 route show default'"), s.Run("node1", "ip neigh")} {
		if strings.Contains(out, mac) || strings.Contains(out, "proto ra") {
			t.Errorf("the thief (%s) is believed:\n%s", mac, out)
		}
	}

	fix := "nodectl reserve add 10.244.1.200 " + mac
	s.Eventually("status names the machine and the fix", soon, func() error {
		out, err := s.Exec("node1", "nodectl status")
		if err == nil && !strings.Contains(out, fix) {
			err = fmt.Errorf("no %q in\n%s", fix, out)
		}
		return err
	})
	s.Run("node1", fix)
	// Its kernel may still wait for an answer to its last question, and asks anew after that.
	s.Eventually("it may use the address", soon, func() error {
		_, err := s.Exec(scenario.Machine, thief.exec("ping -c1 -W1 10.244.1.1"))
		return err
	})
}

// TestWorkloadChangesItsMAC, as CNI's tuning plugin does after the interface was made.
func TestWorkloadChangesItsMAC(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	w := s.Workload(1, "w", "")
	w.Run("ip link set eth0 address 02:11:22:33:44:55")
	s.Eventually("its packets arrive again", soon, func() error {
		_, err := w.Exec("ping -c1 -W1 10.244.0.1")
		return err
	})
}
