package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab32TwoBoxes(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/32-home-dns-and-dhcp.md", "Lab 32: DHCP and DNS failover for a home")
	s.Varies("", `192\.168\.1\.(1\d\d)\b`, `node([12])`)
	s.Varies("udhcpc", `from 192\.168\.1\.(1[12])\b`)
	s.Varies("nodectl status", ` ok (.*)(?:served with|external addresses)`, `(?:: new machines.*)?$`)
	s.Say(`
		Two small machines serve DHCP and DNS on a LAN, and either may fail.`)
	s.Up(lab.Options{Name: "lab32", Nodes: 2})
	s.Say("Commands on one node configure both, as in [Replace a Pi-hole](../getting-started/dns-and-dhcp.md). Each node's address moves to a bridge, which has to be confirmed:")
	s.Run("node1", "nodectl dns upstream set 203.0.113.10")
	s.Run("node1", "nodectl dns block ads.example.com")
	s.Run("node1", "nodectl network add home 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 "+
		"--range 192.168.1.100-192.168.1.199 --dhcp --dhcp-domain home.arpa --dhcp-dns-address 192.168.1.53 "+
		"--dhcp-reserve '192.168.1.20 printer'")
	for _, node := range []string{"node1", "node2"} {
		s.Eventually(node+" waits for that", scenarioTimeout, func() error {
			out, _ := s.Exec(node, "nodectl status")
			return contains(out, "eth0 is a port of nn-home now")
		})
		s.Run(node, "nodectl confirm")
	}
	s.Until("node1", "nodectl status", `served with node2(:|$)`, `DNS address`)
	s.Until("node2", "nodectl status", `served with node1(:|$)`)

	s.Say("The machines of this lab get their addresses with udhcpc and this script:")
	s.File("bound.sh", `#!/bin/sh
[ "$1" = bound ] || exit 0
ip address flush dev $interface
ip address add $ip/$mask dev $interface
echo "$ip from $serverid, router $router, DNS $dns, domain $domain"
`)
	s.Run(scenario.Machine, "chmod +x bound.sh")
	boot := func(name string) string {
		t.Helper()
		return s.Match(s.Shell(scenario.Machine, "ip netns exec "+name+" udhcpc -nq -t 60 -T 1 -s ./bound.sh -x hostname:"+
			name+" 2>/dev/null"), `^(\S+) from \S+, router 192\.168\.1\.1, DNS 192\.168\.1\.53, domain home\.arpa$`)
	}
	laptop := s.Host("laptop", "192.168.1.2")
	addr := boot("laptop")
	resolves := func(name, addr string) {
		t.Helper()
		dig := "dig +short +timeout=2 @192.168.1.53 " + name
		s.Until(scenario.Machine, "ip netns exec laptop "+dig, "^"+addr+"$")
		s.Want(laptop.Run(dig), "^"+addr+"$")
	}
	s.Say("One node has responded, and both have the lease. One of them holds the address of the name server:")
	s.Until("node1", "nodectl lease ls", "laptop")
	s.Until("node2", "nodectl lease ls", "laptop")
	resolves("laptop.home.arpa", addr)
	resolves("-x "+addr, `laptop\.home\.arpa\.`)
	status := s.Shell("node1", `nodectl status | grep -E '^(dhcp|announce) '`)
	holder, other := s.Match(status, `DNS address 192\.168\.1\.53 at (node\d)`), "node1"
	if holder == other {
		other = "node2"
	}

	s.Say("## A node dies\n\nThe one with that address loses its power:")
	s.Run(scenario.Machine, "nodectl lab cut "+holder)
	s.Run(scenario.Machine, "nodectl lab kill -9 "+holder)
	s.Say("The printer gets its reserved address, a new phone gets a free one, and the laptop keeps its own:")
	s.Host("printer", "192.168.1.3")
	s.Want(boot("printer"), `^192\.168\.1\.20$`)
	s.Host("phone", "192.168.1.4")
	s.Reject(boot("phone"), "^"+addr+"$")
	s.Want(boot("laptop"), "^"+addr+"$")
	s.Say("After a few seconds the other node answers at the name server's address:")
	s.Until(other, "nodectl status", `served with `+holder+` \(dead\)`, `1 of 1 external.* at `+other)
	resolves("printer.home.arpa", `192\.168\.1\.20`)
	resolves("ads.example.com", `0\.0\.0\.0`)
	s.Shell(other, `nodectl status | grep -E '^(dhcp|announce) '`)
}
