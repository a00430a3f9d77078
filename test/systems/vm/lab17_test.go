package vm

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestSystemLab17(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/17-links.md", "Lab 17: a bond, and other links")
	s.Say("A bond aggregates two NICs into one link. When one loses its cable, the other takes over, and connections stay open.")
	s.Up(lab.Options{Name: "lab17", Nodes: 1})
	s.Say("Two more NICs for node1, on the LAN's switch, and another host there:")
	s.Shell(scenario.Machine, `for n in 1 2; do
  ip link add eth$n netns lab17-node1 type veth peer name port$n netns lab17-lan
  ip -n lab17-lan link set port$n master lan0 up
done
ip -n lab17-node1 link set eth1 up`)
	friend := s.Host("friend", "192.168.1.3")
	friend.Run("ip address add 10.17.0.3/24 dev eth0")
	s.Say("The links go into the node's Nodefile. The daemon creates them when it starts.")
	s.File("links.nodefile", `link uplink {
    bond eth1 eth2
    mode active-backup
    address 10.17.0.1/24
}
link storage {
    vlan 100 uplink
}
link second {
    macvlan eth0
}
link third {
    ipvlan uplink
}
link host0 {
    dummy
    address 192.0.2.17/32
}
`)
	restart := "\nnodectl lab kill node1\nnodectl lab start node1"
	s.Shell(scenario.Machine, "cp /run/nodenet-lab/lab17/node1/Nodefile before\ncat links.nodefile >>/run/nodenet-lab/lab17/node1/Nodefile"+restart)
	s.Want(s.Run("node1", "nodectl links"),
		`^uplink +bond mode active-backup .* up .* 10\.17\.0\.1/24`, `^  eth1 +\S+ +uplink +up`, `^  eth2 +\S+ +uplink +up`,
		`^storage +vlan id 100 +uplink +up`, `^second +macvlan mode bridge +eth0 +up`, `^third +ipvlan mode l2 +uplink +up`,
		`^host0 +dummy .* 192\.0\.2\.17/32`)

	s.Say("The other host sends node1 one request a second over one connection. Meanwhile the active NIC loses its cable:")
	s.Serve("node1", "node1", 80)
	client := friend.Start("curl -sv --rate 60/m http://10.17.0.1/?[1-15]")
	s.Eventually("the first answers", soon, func() error { return contains(client.Output(), "node1 saw") })
	active := s.Match(s.Run("node1", "cat /sys/class/net/uplink/bonding/active_slave"), `^eth(\d)`)
	s.Run(scenario.Machine, "ip -n lab17-lan link set port"+active+" down")
	other := map[string]string{"1": "2", "2": "1"}[active]
	s.Eventually("the other card is active", soon, func() error {
		out, err := s.Exec("node1", "cat /sys/class/net/uplink/bonding/active_slave")
		if err != nil {
			return err
		}
		return contains(out, "eth"+other)
	})
	s.Run("node1", "cat /sys/class/net/uplink/bonding/active_slave")
	s.Eventually("all answers", soon, func() error {
		select {
		case <-client.Done():
			return nil
		default:
			return contains("", "the end of curl")
		}
	})
	out := client.Output()
	if answers, connections := strings.Count(out, "node1 saw 10.17.0.3"), strings.Count(out, "* Connected to"); answers != 15 || connections != 1 {
		t.Fatalf("%d answers by %d connections, want 15 by 1:\n%s", answers, connections, out)
	}
	s.Say("All 15 responses came over the original connection.\n\nWithout their blocks the links are gone, and the NICs are as they were: eth1 up, eth2 down.")
	s.Shell(scenario.Machine, "ip -n lab17-lan link set port"+active+" up\ncp before /run/nodenet-lab/lab17/node1/Nodefile"+restart)
	s.Until("node1", "nodectl links", `^eth1 +\S+ +- +up`) // the kernel takes a moment for the carrier
	links := s.Run("node1", "nodectl links")
	s.Want(links, `^eth1 +\S+ +- +up`, `^eth2 +\S+ +- +down`)
	s.Reject(links, `^(uplink|storage|second|third|host0) `)
}
