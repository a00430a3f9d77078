package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab31Sites(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/31-sites.md", "Lab 31: NAT traversal between a VPS and two sites")
	s.Varies("encryption status", `:(2\d{4}) `, ` 24\d\.\d+\.\d+\.\d+ .*`) // a port behind NAT; all from the tunnel address on
	s.Say(`
		node1 is a VPS with a public address. node2 is behind a home router, and node3 in an office that lets only TCP out.
		Both have the address 192.168.1.11. They join with a token, and no router forwards a port.
		` + "`nodectl lab up --help`" + ` lists more kinds of routers.`)
	s.Up(lab.Options{Name: "lab31", Nodefile: pinned,
		Sites: []lab.Site{{Kind: lab.SitePublic, Nodes: 1}, {Kind: lab.SiteHome, Nodes: 1}, {Kind: lab.SiteTCP, Nodes: 1}}})
	s.Say("A web server at home, and a client in the office:")
	photos := s.Workload(2, "photos", "--label nodenet.io/service=photos:8080 --label nodenet.io/ingress=photos.example.com")
	photos.Serve(8080)
	client := s.Workload(3, "client", "")
	get := func() {
		t.Helper()
		s.Until(scenario.Machine, "ip netns exec client "+curl+"http://photos:8080/", `^photos saw `)
		s.Want(client.Run(curl+"http://photos:8080/"), `^photos saw `+client.Addr)
	}
	get()
	ways := func(toOffice string) {
		t.Helper()
		s.Until("node2", "nodectl encryption status", `^node1 +alive +direct `, `^node3 +alive +`+toOffice)
		s.Run("node2", "nodectl encryption status")
	}
	s.Say("node1 relays these packets. It cannot read them, because WireGuard encrypts them for node2:")
	ways("relayed by node1 ")

	s.Say("Visitors from the internet reach the web server through node1:")
	s.Shell("node1", "nodectl ingress ca > ca.pem")
	https := curl + "--cacert ca.pem --resolve photos.example.com:443:198.19.1.11 https://photos.example.com/"
	s.Until("outside", https, `^photos saw `)
	s.Want(s.Run("outside", https), `^photos saw `)

	s.Say("When the office's router lets UDP through, the nodes find a direct path through both routers:")
	s.Run(scenario.Machine, "nodectl lab site set site3 home")
	ways(`direct +198\.18\.3\.2:`)
	s.Say("The provider assigns that router another address. A few seconds later, node2 uses it:")
	s.Run(scenario.Machine, "nodectl lab site renumber site3")
	ways(`direct +198\.18\.3\.3:`)
	get()
	s.Say("[A home server and a VPS](../getting-started/home-and-vps.md) does the same with real machines.")
}
