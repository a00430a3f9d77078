package runtimes

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// podman is a machine on which the package has been installed, as far as Podman sees
// it.
func podman(s *scenario.Scenario, i int) *machine {
	s.T().Helper()
	m := onNode(s, i)
	m.run("mkdir -p /usr/lib/netavark && ln -s ../../bin/nodectl /usr/lib/netavark/nodenet")
	return m
}

// container starts a container of /bb, which needs no image, with the flags.
func (m *machine) container(name, flags, command string) {
	m.s.T().Helper()
	m.run("podman run -d --cap-add net_raw --name " + name + " " + flags + " --rootfs /bb " + command)
}

// TestSystemPodman: networks and names are those of the cluster, on both machines.
func TestSystemPodman(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	one, two := podman(s, 1), podman(s, 2)
	for _, m := range []*machine{one, two} {
		s.Want(m.run("podman network create -d nodenet apps"), "^apps$")
	}
	two.sees("nodectl network ls | grep ^apps", "podman")
	one.container("db", "--network apps --network-alias sql", "sleep 1000")
	two.container("web", "--network apps:ip=10.245.200.9,mac=0a:00:00:00:00:09", "sleep 1000")
	ping := func(m *machine, from, to string) {
		t.Helper()
		m.sees("podman exec "+from+" ping -c1 -W3 "+to, "1 packets received")
	}
	ping(two, "web", "db")
	ping(two, "web", "sql")
	s.Want(two.run("podman exec web ip addr show eth0"), "10.245.200.9/24", "0a:00:00:00:00:09")

	// The host as containers see it, which Podman finds out by itself.
	s.Want(two.run("podman exec web cat /etc/hosts"), `^192\.168\.1\.12\thost\.containers\.internal`)
	s.Want(two.run("podman exec web cat /etc/resolv.conf"), `^nameserver 10\.96\.0\.10$`)

	// A container that starts again keeps its name, also without the daemon at its end.
	address := "podman exec db ip -o -4 addr show eth0"
	was := s.Match(one.run(address), `inet ([0-9.]+)/`)
	s.Want(one.run("podman restart -t0 db && "+address), regexp.QuoteMeta("inet "+was+"/"))
	ping(two, "web", "db")
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
	one.run("podman stop -t0 db")
	if out, err := one.try("podman start db 2>&1"); err == nil || !strings.Contains(out, "the nodenet daemon is not running") {
		t.Errorf("start without the daemon: %v: %s", err, out)
	}
	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Until("node1", "nodectl endpoints")
	one.run("podman start db")
	ping(two, "web", "db")
	ping(one, "db", "web")

	for m, name := range map[*machine]string{one: "db", two: "web"} {
		m.run("podman rm -f -t0 " + name + " && podman network rm apps")
	}
	one.gone("nodectl endpoints", "podman")
	one.run("nodectl network rm apps")
}

// TestSystemPodmanNetworks: a container on two networks reaches both, and the outside
// by the one that is not internal, whichever is connected first.
func TestSystemPodmanNetworks(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	one, two := podman(s, 1), podman(s, 2)
	for _, m := range []*machine{one, two} {
		m.run("podman network create -d nodenet --internal back && podman network create -d nodenet front")
	}
	two.container("store", "--network back", "sleep 1000")
	for _, eth := range [][2]string{{"eth0", "eth1"}, {"eth1", "eth0"}} {
		one.container("web", fmt.Sprintf("--network back:interface_name=%s --network front:interface_name=%s -p 8080-8081:80-81",
			eth[0], eth[1]), "httpd -f -p 80 -h /etc")
		one.sees("podman exec web ping -c1 -W3 store", "1 packets received")
		two.sees("podman exec store ping -c1 -W3 web", "1 packets received") // at its address on the same network
		one.sees("podman exec web ping -c1 -W3 203.0.113.10", "1 packets received")
		s.Until("outside", "curl -sS -m 3 http://192.168.1.11:8080/hostname", ".")
		one.run("podman network disconnect back web && podman network connect back web")
		one.sees("podman exec web ping -c1 -W3 store", "1 packets received")
		one.run("podman rm -f -t0 web")
		s.Reject(one.run("nodectl publish ls"), "8080")
	}
	two.run("podman rm -f -t0 store")
}

// TestSystemPod: the containers of a pod share one attachment, which has the pod's name.
func TestSystemPod(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	m := podman(s, 1)
	m.run("podman network create -d nodenet apps && tar -C /bb -c . | podman import - bb")
	m.start("env -u NODENET_SOCKET podman system service -t 0 unix:///node/podman.sock")
	m.run("podman pod create --infra-image bb --infra-command 'sleep 1000' --network apps -p 8080:80 --label nodenet.io/service=buy:80 shop")
	m.run("podman run -d --pod shop --rootfs /bb httpd -f -p 80 -h /etc")
	m.container("client", "--network apps", "sleep 1000")
	m.sees("podman exec client wget -qO- http://shop/hostname", ".")
	s.Eventually("the pod's label makes a service", soon, func() error {
		_, err := m.try("podman exec client wget -T 2 -qO- http://buy/hostname")
		return err
	})
	s.Until("outside", "curl -sS -m 3 http://192.168.1.11:8080/hostname", ".")
	m.run("podman pod rm -f -t0 shop && podman rm -f -t0 client")
	m.gone("nodectl endpoints; nodectl publish ls", "podman")
}

// TestSystemPodmanLabels: labels and health checks reach the cluster by Podman's API.
func TestSystemPodmanLabels(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	one, two := podman(s, 1), podman(s, 2)
	for _, m := range []*machine{one, two} {
		m.run("podman network create -d nodenet apps")
		m.start("env -u NODENET_SOCKET podman system service -t 0 unix:///node/podman.sock")
	}
	two.container("client", "--network apps", "sleep 1000")
	one.container("a", "--network apps --label nodenet.io/service=web:80 --health-cmd 'test -e /ok'", "httpd -f -p 80 -h /etc")
	ready := func(want string) {
		t.Helper()
		s.Eventually("the service has "+want+" ready backends", soon, func() error {
			out, err := two.try("nodectl service ls")
			if err == nil && !regexp.MustCompile(`(?m)^web\.apps .* `+want+`\b`).MatchString(out) {
				err = errors.New(out)
			}
			return err
		})
	}
	ready("0/1")
	one.run("podman exec a touch /ok && podman healthcheck run a")
	ready("1/1")
	two.sees("podman exec client wget -qO- http://web/hostname", ".")

	t.Log("a container on Podman's own bridge is connected to two networks")
	two.run("podman network create -d nodenet other")
	two.container("late_one", "--label nodenet.io/service=late:80", "httpd -f -p 80 -h /etc")
	two.run("podman network connect other late_one && podman network connect apps late_one")
	two.sees("podman exec late_one wget -qO- -T 3 http://web/hostname && echo reached", "reached")
	one.sees("podman exec a wget -qO- -T 3 http://late/hostname && echo reached", "reached")
	one.sees("podman exec a wget -qO- -T 3 http://late_one/hostname && echo reached", "reached")
	two.run("podman network create own")
	two.container("mixed", "--network own --network apps --dns 10.96.0.10", "sleep 1000")
	two.sees("podman exec mixed wget -qO- -T 3 http://web/hostname && echo reached", "reached")

	t.Log("a container with a restart policy ends while nodenet is down")
	one.container("b", "--network apps --restart always -p 8080:80 -v /tmp:/host", "sh -c 'until rm /host/end; do sleep 0.2; done'")
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
	one.run("touch /tmp/end")
	one.sees("podman inspect -f '{{.State.Status}} {{.RestartCount}}' b", "exited 1")
	must(t, s.Lab.Start(t.Context(), "node1"))
	one.sees("podman inspect -f '{{.State.Status}}' b", "running")
	two.sees("podman exec client ping -c1 -W3 b", "1 packets received")
	one.run("podman rm -f -t0 a b")
	two.run("podman rm -f -t0 client late_one mixed")
}
