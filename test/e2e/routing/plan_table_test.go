package routing

import "testing"

// A drain withdraws first, and waits for a connection also after the router has moved it.
func TestPlanDrainWithdraws(t *testing.T) {
	s := planLab(t, "bgp {\ntable 179\nnetworks pods\nservice_range\n}\n")
	s.Until("node2", "nodectl announcements", `^10.244.2.0/24 +pod-cidr +pods +bgp +announced +node2`,
		`^10.96.0.0/12 +service-range .* announced +node1 node2`, `^198.51.100.1 .* announced +node1 node2`,
		`^198.51.100.2 +address +ingress +bgp +announced +node1 node2`)
	s.Want(s.Run("node2", "nodectl explain web"), "BGP announces 198.51.100.1 from node1.* node2")

	t.Log("a route grants no trust")
	out := s.Run("node2", "nodectl exposure --from internet")
	s.Want(out, `pod-cidr +pods +10.244.1.0/24 +bgp +announced`, `external +web.default +198.51.100.1 +80/tcp +routed by bgp`)
	s.Reject(out, `^ +(workload|service) `)
	s.Run("node1", "nodectl trust add 10.20.0.0/16")
	s.Want(s.Run("node1", "nodectl exposure --from 10.20.0.1"), `workload +web.* all ports +routed by bgp`)

	pc := s.Host("pc", "192.168.1.50")
	pc.Run("ip route replace default via 192.168.1.12")
	c := planDial(t, pc, "198.51.100.1:80")
	s.Run("node2", "nodectl node drain --detach")
	s.Gone("node2", "ip route show table 179", "198.51.100", "10.96.0.0")
	s.Want(s.Run("node2", "nodectl announcements"), `^198.51.100.1 .* withdrawn +node1 +the node is drained`,
		`^10.244.2.0/24 .* announced`)
	s.Applied(1)
	s.Until("node1", "sh -c 'nodectl node drain node2 --timeout 1ms; true'",
		`\nnode2 is drained\nwaits for +address 198.51.100.1 +1 connection left\s*\z`)
	pc.Run("ip route replace default via 192.168.1.11")
	if err := planRequest(c); err != nil {
		t.Fatal(err)
	}
	s.Want(s.Fail("node1", "nodectl node drain node2 --timeout 1ms"), `address 198.51.100.1 +1 connection left$`)
	c.Close()
	s.Want(s.Run("node1", "nodectl node drain node2"), `drained and idle\s*\z`)
	s.Want(s.Fail("node1", "nodectl node drain"), "^keeps +address 10.96.0.0/12", "^keeps +address 198.51.100.1")
}
