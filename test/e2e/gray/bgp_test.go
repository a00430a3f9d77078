package gray

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/scenario"
)

// TestSystemBGP: a node that receives no VXLAN packets withdraws its routes, although its BGP sessions work.
func TestSystemBGP(t *testing.T) {
	s := scenario.Up(t, lab.Options{Stopped: true, Nodefile: networks + `bgp {
    as 65001
    peer 192.168.1.1 as 65000
    peer fd00:1::1 as 65000
    addresses 198.51.100.0/24 2001:db8:5::/64
}
`})
	c := &cluster{Scenario: s, mode: plain}
	bird.AddIPv6(t, s.Lab)
	router := bird.Router(t, s.Lab, "")
	bird.StartNodes(t, s.Lab)
	c.addWorkloads()
	s.Run("node1", "nodectl service add web --port 80 --select app=web --check http "+
		"--address 198.51.100.1 --address 2001:db8:5::1")
	routedTo := func(nodes ...int) {
		t.Helper()
		router.WaitHops("198.51.100.1/32", nodes...)
		router.WaitHops("2001:db8:5::1/128", nodes...)
	}
	routedTo(1, 2, 3)

	repair := blockTunnel("node1")(c)
	routedTo(2, 3)

	repair()
	c.Eventually("node1 announces again", *patience, c.announcesAll)
	routedTo(1, 2, 3)
}
