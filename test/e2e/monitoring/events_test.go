// Package monitoring tests the cluster's history, the traffic of services and the alert rules.
package monitoring

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

func TestSystemHistoryAndTraffic(t *testing.T) {
	needs.Linux(t, 6, 6) // for the flow cache
	s := scenario.Up(t, lab.Options{Nodes: 3})
	follow := s.Background("node1", "nodectl events --follow -o json")
	web, client := s.Workload(3, "web", "--label app=web"), s.Workload(2, "client", "")
	server := web.Serve(80)
	s.Run("node3", "nodectl service add web --port 80 --vip 10.96.0.80 --select app=web "+
		"--check tcp --check-interval 3s --check-timeout 3s")
	s.Run("node3", "nodectl ingress add web.example web --request-header 'X-Key hunter2'")
	s.Fail("node3", "nodectl ingress add b.example web --user ann:hunter2")
	s.Fail("node3", "nodectl network rm none")
	s.Shell("node3", `
		echo 'name applied.example A 192.0.2.2' >names.conf
		nodectl diff -f names.conf || test $? = 1
		nodectl apply -f names.conf --dry-run
		nodectl apply -f names.conf
		nodectl node drain --detach
		nodectl node drain --undo`)
	s.Run("node1", "nodectl wait --converged --timeout 2m")

	get := "curl -sf -m 20 http://10.96.0.80"
	s.Until("node1", get, "web")
	s.Eventually("the service answers the workload", time.Minute, func() error { _, err := client.Exec(get); return err })
	c := api.NewClient(s.Lab.Node(3).Socket)
	defer c.Close()
	counted := func(connections, packets uint64) {
		s.Eventually("the traffic of all nodes", time.Minute, func() error {
			got, err := c.Traffic(t.Context(), true)
			if err != nil || got.Nodes != 3 || len(got.Services) != 1 || got.Services[0].Service != "web.default" ||
				got.Services[0].Connections < connections || got.Services[0].Packets < packets {
				return fmt.Errorf("%+v, %w", got, err)
			}
			return nil
		})
	}
	counted(2, 12)

	busy := client.Start("ping -q -l 20 -i 0.002 " + web.Addr)
	s.Until("node2", "nodectl status", "flow cache on")
	s.Eventually("500 requests on one connection", 3*time.Minute, func() error {
		_, err := client.Exec("curl -sf --fail-early http://10.96.0.80/?[1-500]")
		return err
	})
	busy.Kill()
	counted(3, 1000)

	s.Until("node2", "nodectl service ls", `^web\.default .* 1/1`)
	server.Stop()
	s.Until("node2", "nodectl events web", `node3 +backend +backend .* of web.default is not ready: \S`,
		`service +web.default has no ready backend`)
	metrics := "curl -sf http://127.0.0.1:9153/metrics"
	s.Until("node2", metrics, `nodenet_service_unavailable\{namespace="default",service="web"\} 1`,
		`nodenet_service_connections_total\{namespace="default",service="web"\} [1-9]`)
	web.Serve(80)
	s.Until("node2", "nodectl events web", `of web.default is ready again`, `has a ready backend again`)
	counted(3, 1000)

	for _, node := range []string{"node1", "node2"} { // events travel in the background
		s.Until(node, "nodectl events --since 1d", `node3 +change .* --undo`, `node1 +node +the daemon started`)
	}
	for _, node := range []string{"node3", "node1"} {
		if err := s.Lab.Kill(t.Context(), node, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if node == "node3" {
			s.Until("node1", "nodectl events --kind node", `node3 is dead`)
		}
	}
	if err := s.Lab.Start(t.Context(), "node1"); err != nil {
		t.Fatal(err)
	}
	s.Until("node1", "nodectl events --since 1d",
		`node3 +change +.*root: nodectl service add web --port 80`,
		`node3 +change +.*root: nodectl ingress add web.example web --request-header …\n`,
		`node3 +change +.*root: nodectl network rm none \(failed\)`,
		`node3 +change +.*root: nodectl apply -f names.conf \(add name applied.example`,
		`node3 +change +.*root: nodectl node drain --detach \(node3 is drained\)`,
		`node3 +change +.*root: nodectl node drain --undo \(node3 is in service\)`,
		`node2 +workload +.*root: nodectl attach`,
		`(?s)node1 +node +the daemon started.*node1 +node +the daemon started`)
	s.Reject(s.Run("node1", "nodectl events -o json"), "hunter2", "nodectl diff", "dry-run")

	s.Run("node2", "nodectl name add last.example 192.0.2.1")
	s.Eventually("--follow has each event once", 2*time.Minute, func() error {
		out := follow.Output()
		if strings.Count(out, "name add last.example") != 1 || strings.Count(out, "service add web") != 1 {
			return fmt.Errorf("it printed:\n%s", out)
		}
		return nil
	})
}
