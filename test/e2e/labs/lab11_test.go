package labs

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab11OneEthernet(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/11-one-ethernet.md", "Lab 11: one Ethernet on two machines")
	s.Say(`
		The exercise for Open vSwitch: web1 and web2 run on one machine, web3 and web4 on another, and all four must be on one
		Ethernet, as if they were plugged into the same switch. By hand that takes a bridge on each machine, a
		VXLAN port in each bridge, and addresses that do not collide. Here it is ` + "`overlay ethernet`" + `.`)
	s.Up(lab.Options{Name: "lab11", Nodes: 2, Nodefile: `network segment 10.50.0.0/16 {
    overlay ethernet
    masquerade
}
`})
	var webs []*scenario.Workload
	for i, name := range []string{"web1", "web2", "web3", "web4"} {
		webs = append(webs, s.Workload(1+i/2, name, "--network segment"))
	}
	s.Say("The whole range is on-link for each of them. The gateway has the same address everywhere, and is always the local node:")
	s.Want(webs[0].Run("ip route"), `^default via 10\.50\.0\.1 dev eth0`, `^10\.50\.0\.0/16 dev eth0`)
	s.Want(webs[3].Run("ip route"), `^default via 10\.50\.0\.1 dev eth0`, `^10\.50\.0\.0/16 dev eth0`)

	s.Say("All four reach each other, with no hop in between (a router would take one off the `ttl` of 64):")
	var addrs []string
	for _, w := range webs {
		addrs = append(addrs, w.Addr)
	}
	out := s.Shell(scenario.Machine, `for from in web1 web2 web3 web4; do
  for to in `+strings.Join(addrs, " ")+`; do ip netns exec $from ping -c 1 -W 2 $to | grep ttl=; done
done`)
	if n := strings.Count(out, "ttl=64"); n != 16 {
		t.Fatalf("%d of 16 pings were answered without a hop:\n%s", n, out)
	}
	s.Say("ARP works across the machines. web1 has the MACs of web3 and web4 themselves:")
	neighbours := webs[0].Run("ip neigh")
	for _, w := range webs[2:] {
		mac := s.Match(w.Run("ip -br link show eth0"), `(([0-9a-f]{2}:){5}[0-9a-f]{2})`)
		s.Want(neighbours, `^`+w.Addr+` dev eth0 lladdr `+mac)
		s.Want(s.Run("node1", "bridge fdb show dev nv-segment"), `^`+mac+` dst 192\.168\.1\.12 self static`)
	}
	s.Say("No ARP request leaves the machine: web1's node answers it (ARP suppression). The second machine gets only the ping:")
	dump := s.Start("node2", "tcpdump -n -l -c 2 -i nv-segment 'icmp or (arp and broadcast and src "+webs[0].Addr+" and dst "+webs[2].Addr+")'")
	s.Eventually("tcpdump listens", scenarioTimeout, func() error { return contains(dump.Output(), "listening on") })
	webs[0].Run("ip neigh flush dev eth0")
	webs[0].Run("ping -c 1 -W 2 " + webs[2].Addr)
	s.Eventually("tcpdump has seen both packets", scenarioTimeout, func() error { return contains(dump.Output(), "2 packets captured") })
	s.Want(s.Show(dump), `ICMP echo request`, `ICMP echo reply`)
	s.Reject(dump.Output(), `ARP`)
	s.Want(webs[2].Run("curl -sS -m 5 http://203.0.113.10/"), `^outside saw 192\.168\.1\.12$`)
	s.Say("Undo:")
	for _, w := range webs {
		w.Detach()
	}
}
