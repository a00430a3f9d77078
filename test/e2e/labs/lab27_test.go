package labs

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab27HostRoutes(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/27-host-routes.md", "Lab 27: a host route for each pod")
	s.Say(`
		Amazon's EKS and other clouds connect pods without a common subnet: a pod has an address alone (/32), everything leaves by its default route,
		and the node has a route to each pod. Broadcasts end at the node. One line does that:`)
	s.Up(lab.Options{Name: "lab27", Nodes: 2, Nodefile: `network pods 10.244.0.0/16 {
    interfaces ptp
    masquerade
}
`})
	var pods []*scenario.Workload
	for i, name := range []string{"red", "blue", "green"} {
		pods = append(pods, s.Workload(i/2+1, name, ""))
	}
	red, blue := pods[0], pods[1]
	s.Say("A pod has no route but the default one:")
	s.Want(red.Run("ip -br -4 address show dev eth0"), red.Addr+"/32")
	s.Want(strings.TrimSpace(red.Run("ip route")), `^default via 10\.244\.\d+\.1 dev eth0 onlink$`)
	s.Say("Its node has a route to each of its pods, and one to the block of the other node:")
	routes := s.Run("node1", "ip route list proto 78")
	s.Want(routes, `^10\.244\.\d+\.0/24 via 192\.168\.1\.12 dev nv-pods`)
	for _, p := range pods[:2] {
		s.Want(routes, "^"+p.Addr+` dev nn-pods scope link`)
	}
	s.Say("Every pod reaches every pod, on its own node and on the other:")
	for _, from := range pods {
		for _, to := range pods {
			if from != to {
				received(s, from.Run("ping -q -c 1 -W 2 "+to.Addr), 1)
			}
		}
	}
	s.Say("`red` has an ARP entry only for its node, not for other pods:")
	neighbours := red.Run("ip neighbour")
	s.Want(neighbours, `^10\.244\.\d+\.1 dev eth0 lladdr`)
	s.Reject(neighbours, "^"+blue.Addr+" ")
	s.Say("Published ports and outbound traffic work as with a bridge:")
	red.Serve(80)
	s.Run("node1", fmt.Sprintf("nodectl publish add 8080 %s:80", red.Addr))
	s.Want(s.Run("outside", curl+"http://192.168.1.11:8080/"), `^red saw 203\.0\.113\.10$`)
	s.Want(blue.Run(curl+"http://203.0.113.10/"), `^outside saw 192\.168\.1\.11$`)
	s.Say("The route is removed with the pod, and packets to its address are refused at once:")
	red.Detach()
	s.Reject(s.Run("node1", "ip route list proto 78"), "^"+red.Addr+" ")
	blue.Fail("ping -q -c 1 -W 2 " + red.Addr)
}
