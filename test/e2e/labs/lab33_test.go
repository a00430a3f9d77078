package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestLab33BGP(t *testing.T) {
	s := scenario.New(t)
	needs.Program(t, "bird")
	s.Page("docs/labs/33-bgp.md", "Lab 33: announce pod CIDRs to a router with BGP")
	s.Say(`
		Nodes have routes to each other's pods, but the rest of the site has none. Static routes on the router go out of
		date with each new node. With [BGP](../guides/bgp.md), each node announces its own. This lab needs BIRD 2 (Debian: bird2).`)
	s.Up(lab.Options{Name: "lab33", Nodes: 2, Nodefile: pinned})
	s.Say("The router accepts sessions from both nodes, and writes their routes into its kernel:")
	s.File("bird.conf", `protocol device { }
protocol kernel {
    merge paths;
    ipv4 { export all; };
}
template bgp nodes {
    local as 65000;
    passive;
    ipv4 { import all; export none; };
}
protocol bgp node1 from nodes { neighbor 192.168.1.11 as 65001; }
protocol bgp node2 from nodes { neighbor 192.168.1.12 as 65001; }
`)
	s.Start("router", "bird -f -c bird.conf -s bird.ctl")
	s.Until("router", "birdc -s bird.ctl show protocols", "node2 .*Passive")
	s.Say("Each node gets the same block, and a restart:")
	s.File("bgp.Nodefile", bird.Nodefile[1:])
	s.Shell(scenario.Machine, `
for n in node1 node2; do
    cat bgp.Nodefile >>/run/nodenet-lab/lab33/$n/Nodefile
    nodectl lab kill $n
    nodectl lab start $n
done`)
	const routes = "ip route show proto bird"
	s.Until("router", routes, `10.244.1.0/24 via 192.168.1.11`, `10.244.2.0/24 via 192.168.1.12`)
	s.Run("router", routes)
	s.Until("node1", "nodectl status", `^bgp +ok`)
	s.Want(s.Shell("node1", "nodectl status | grep -o '192.168.1.1 AS.*'"), "established, 1 route")

	s.Say("## A pod without NAT\n\nThe host behind the router has a route now, and still needs to be [trusted](../guides/trust.md):")
	web := s.Workload(2, "web", "--label app=web")
	web.Serve(8080)
	s.Fail("outside", curl+"http://"+web.Addr+":8080/")
	s.Run("node2", "nodectl trust add 203.0.113.0/24")
	s.Want(s.Run("outside", curl+"http://"+web.Addr+":8080/"), `^web saw 203.0.113.10`)

	s.Say("## One address, two next hops\n\nBoth nodes announce an external address that is on no LAN, and the router balances by ECMP:")
	s.Run("node2", "nodectl service add web --vip 10.96.0.80 --port 80:8080 --select app=web --address 198.51.100.1")
	both := []string{"nexthop via 192.168.1.11", "nexthop via 192.168.1.12"}
	s.Until("router", routes, both...)
	s.Run("router", routes)
	s.Want(s.Run("outside", curl+"http://198.51.100.1/"), `^web saw 203.0.113.10`)

	s.Say("## Graceful restart\n\nThe kernel forwards without the daemon, so the router keeps the routes for ten seconds:")
	s.Run(scenario.Machine, "nodectl lab kill -9 node1")
	s.Want(s.Run("router", routes), both...)
	s.Run(scenario.Machine, "nodectl lab start node1")
	s.Until("node1", "nodectl status", "established, 2 routes")

	s.Say("## A drain\n\nA drained node withdraws the address. Its pod CIDR stays, since no other node has those pods:")
	s.Shell("node1", "nodectl node drain node1 >/dev/null 2>&1")
	s.Until("router", routes, "198.51.100.1 via 192.168.1.12")
	s.Want(s.Run("router", routes), "10.244.1.0/24 via 192.168.1.11")
}
