package kubernetes

import (
	"testing"

	"nodenet/test/harness/kube"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// The router learns an address of the pool, from the node that has the pod.
func TestSystemPoolByBGP(t *testing.T) {
	s := scenario.New(t)
	c := kube.Boot(s, servers.Package(t), kube.Options{Nodes: 2})
	s.File("bird.conf", `protocol device { }
		protocol kernel { ipv4 { export all; }; }
		protocol bgp { local as 65000; neighbor range 192.168.1.0/24 as 65001; ipv4 { import all; export none; }; }`)
	router := c.Client(needs.Program(t, "/usr/sbin/bird"), "-f", "-c", s.Dir()+"/bird.conf", "-s", s.Dir()+"/ctl")
	if err := router.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = router.Process.Kill()
		_ = router.Wait()
	})
	c.Each(`printf 'bgp {\n as 65001\n peer 192.168.1.1 as 65000\n}\n' >>/etc/nodenet/Nodefile; systemctl restart nodenet`)
	c.SetUp("--pool 198.51.100.8/29")
	c.Control.Until("kubectl get serviceaccount default")
	c.Apply(kube.Pod("default", "web", c.Nodes[1]), `{apiVersion: v1, kind: Service, metadata: {name: web},
		spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80}]}}`)
	c.Control.Until("kubectl get service web | grep 198.51.100.8")
	w := world{Cluster: c, s: s}
	w.onLAN("web", "http://198.51.100.8")
	routes, err := c.Client("ip", "route", "show", "proto", "bird").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, routes)
	}
	s.Want(string(routes), `198\.51\.100\.8 via 192\.168\.1\.12 `)
}
