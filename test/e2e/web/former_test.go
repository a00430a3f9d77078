package web

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestCertificateStays: a name keeps its certificate while its container is down, also over a crash of the daemon
// right after a rotation of the secret.
func TestCertificateStays(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	w := s.Workload(1, "shop", "--label nodenet.io/service=shop:80 --label nodenet.io/ingress=shop.example.com")
	w.Serve(80)
	s.File("ca.pem", s.Until("node1", "nodectl ingress ca", "BEGIN CERTIFICATE"))
	get := "curl -sS --noproxy '*' --cacert " + s.Dir() + "/ca.pem --resolve shop.example.com:443:192.168.1.11 " +
		"https://shop.example.com/"
	s.Until("node1", get, "shop")
	w.Detach()
	s.Until("node1", "sh -c 'nodectl ingress trace shop.example.com; true'", "requests are held")
	s.Run("node1", get+" -f -X OPTIONS --request-target '*'") // the ingress responds to that itself

	s.Run("node1", "nodectl secret rotate")
	s.Run(scenario.Machine, "nodectl lab kill -9 node1")
	s.Run(scenario.Machine, "nodectl lab start node1")
	s.Until("node1", get, "no route for shop.example.com")
	s.Reject(s.Run("node1", "nodectl status"), "ca --new")
}
