package runtimes

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemLabelled: status names labelled containers that are on other networks or have crashed, and no others.
func TestSystemLabelled(t *testing.T) {
	for cli, start := range map[string]func(*scenario.Scenario) *machine{
		"docker": func(s *scenario.Scenario) *machine {
			m := withDocker(s, 1, newer)
			m.run("docker network create -d nodenet --ipam-driver nodenet back")
			return m
		},
		"podman": func(s *scenario.Scenario) *machine {
			m := podman(s, 1)
			m.run("podman network create -d nodenet pods && podman network create -d nodenet back && " +
				"tar -C /bb -c . | podman import - bb")
			m.start("env -u NODENET_SOCKET podman system service -t 0 unix:///node/podman.sock")
			m.sees("ls /node/podman.sock", "podman.sock")
			return m
		},
	} {
		t.Run(cli, func(t *testing.T) {
			s := scenario.Up(t, lab.Options{Nodes: 1})
			m := start(s)
			const status = "nodectl status -o json"
			run := func(name, flags string) {
				m.run(cli + " run -d --name " + name + " -l nodenet.io/service=" + name + ":80 --network " + flags +
					" bb sh -c 'until rm /end; do sleep 1; done; exit 3'")
			}
			run("app", "pods --network back -l nodenet.io/ingress=app.test")
			run("onhost", "host")
			run("sidecar", "container:app")
			s.Until("node1", "nodectl ingress ls", "app.test")
			out := s.Until("node1", status, "onhost have no effect: it uses the host's", "sidecar have no .* container app")
			s.Reject(out, "declared differently|app have no effect")

			run("stopped", "pods")
			run("killed", "pods")
			run("removed", "pods --rm")
			run("once", "pods --rm")
			s.Until("node1", "nodectl service ls", "once")
			for _, command := range []string{"restart -t 0 stopped", "stop -t 0 stopped", "kill killed onhost sidecar",
				"stop -t 1 removed", "exec -d app touch /end", "exec -d once touch /end"} {
				m.run(cli + " " + command)
			}
			out = s.Until("node1", status, "app crashed with exit status 3", "once crashed with exit status 3")
			s.Reject(out, "(stopped|killed|removed|onhost|sidecar) of service|have no effect")
			m.run(cli + " rm sidecar && " + cli + " rm app")
			run("once", "pods")
			s.Gone("node1", status, "workload-crashed")
			m.run(cli + " kill once && " + cli + " rm -f once")
		})
	}
}
