package web

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestOutagesAreReported: each outage of a site is a failure, which ends with it.
func TestOutagesAreReported(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	const status = "nodectl status -o json"
	healthy := func() { s.Until("node1", "sh -c 'nodectl status --check && echo healthy'", "(?m)^healthy") }

	t.Log("nothing listens on the service's port")
	w := s.Workload(1, "shop", "--label nodenet.io/service=shop:80 --label nodenet.io/ingress=/")
	const get = "curl -s --noproxy '*' http://192.168.1.11/"
	s.Until("node1", get, "Bad Gateway")
	s.Run("node1", get+"[1-40]")
	s.Until("node1", status, "route-failing", "connection refused")
	w.Serve(80)
	s.Until("node1", get, "shop")
	healthy()

	t.Log("a program crashes at its start; nobody reaps it, so that every kernel has its exit status")
	s.Start("node1", "sh -c 'nodectl exec --name db --label nodenet.io/service=db:5432 -- false & exec sleep 600'")
	s.Until("node1", status, "db.default of service db crashed with exit status 1")
	s.Run("node1", "nodectl detach db")
	healthy()
	s.Fail("node1", "nodectl detach db")

	t.Log("a reload moves the metrics, see https://github.com/coredns/coredns/issues/1472")
	node := s.Lab.Node(1)
	file := filepath.Join(node.Dir, "Nodefile")
	base, err := os.ReadFile(file)
	reload := func(block string) {
		if err := errors.Join(err, os.WriteFile(file, append(base, block...), 0o600),
			unix.Kill(node.Proc.PID, unix.SIGHUP)); err != nil {
			t.Fatal(err)
		}
	}
	reload(". {\n prometheus :9153\n}\n")
	s.Until("node1", "curl -s --noproxy '*' http://192.168.1.11:9153/metrics", `nodenet_problems\{code="dns-cluster-unserved"`)
	reload(". {\n cluster\n prometheus :9153\n}\n")
	s.Until("node1", "ip netns exec shop getent hosts node1.node.cluster.local", "192.168.1.11")
	healthy()
}
