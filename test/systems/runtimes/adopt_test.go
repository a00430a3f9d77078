package runtimes

import (
	"fmt"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// Running containers of Docker's own bridge join a network. Their names work on all
// machines, and a connection that was open stays. The network comes before "bridge" in the
// alphabet, so Docker would give it the default route.
func TestSystemAdopt(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	s.Run("node1", "nodectl network add apps --masquerade")
	one, two := withDocker(s, 1, older), withDocker(s, 2, newer)
	for _, m := range []*machine{one, two} {
		m.hasNetwork("apps")
	}

	t.Log("a connection in each direction")
	s.Shell("outside", "mkfifo in out")
	nc := func(fifo, flags string) *scenario.Process { // its input never ends
		return s.Background("outside", `sh -c "exec `+rootFS+`/bin/busybox nc `+flags+` <>`+fifo+`"`)
	}
	server := nc("out", "-l -p 9000")
	one.run(run + `db -p 9001:9001 bb sh -c 'mkfifo /in /none; nc -l -p 9001 <>/none >/got & exec 3<>/in
until nc 203.0.113.10 9000 <&3; do sleep 0.1; done'`)
	one.run(run + "host --network host bb sleep 1000")
	two.run(run + "web bb sleep 1000")
	one.run("docker exec db sh -c 'echo before >/in'")
	received := func(text string) {
		t.Helper()
		s.Eventually("the outside receives "+text, soon, func() error { return contains(server.Output(), text) })
	}
	received("before")
	client := nc("in", "192.168.1.11 9001")
	s.Shell("outside", "echo early >in")
	one.sees("docker exec db cat /got", "early")

	t.Log("adopt")
	s.Want(s.Run("node1", "nodectl runtime adopt --network apps --dry-run"), `^Docker +db +- +would be connected$`)
	out := s.Run("node1", "nodectl runtime adopt --network apps")
	addr := s.Match(out, `(?m)^Docker +db +(10\.[0-9.]+) +connected$`)
	s.Want(out, `^Docker +host +- +not connected: its network is host$`)
	s.Want(s.Run("node2", "nodectl runtime adopt --network apps web"), `^Docker +web +10\.[0-9.]+ +connected$`)
	s.Want(s.Run("node1", "nodectl runtime adopt --network apps db"), `^Docker +db +`+addr+` +is connected already$`)
	s.Want(s.Fail("node1", "nodectl runtime adopt --network apps nobody"), "no running container")

	t.Log("names, and the connections that were open")
	two.sees("docker exec web ping -c1 -W3 db", "PING db ("+addr+")")
	one.sees("docker exec db ping -c1 -W3 web", "1 packets received")
	one.run("docker exec db sh -c 'echo after >/in'")
	received("after")
	s.Shell("outside", "echo late >in")
	one.sees("docker exec db cat /got", "late")
	running(t, server)
	running(t, client)
	s.Want(one.run("docker inspect -f '{{.RestartCount}} {{.State.Running}}' db"), "0 true")

	t.Log("a restart keeps both networks")
	one.run("docker restart -t0 db")
	two.sees("docker exec web ping -c1 -W3 db", "1 packets received")
	for m, name := range map[*machine]string{one: "db", two: "web"} {
		m.run(fmt.Sprintf("docker rm -f %s", name))
	}
	one.run("docker rm -f host")
	s.Gone("node1", "nodectl endpoints", "docker ")
}

// Podman's containers join a network as those of Docker do.
func TestSystemAdoptPodman(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	m := podman(s, 1)
	m.start("env -u NODENET_SOCKET podman system service -t 0 unix:///node/podman.sock")
	m.sees("ls /node/podman.sock", "podman.sock")
	m.container("old", "", "sleep 1000")
	s.Want(s.Fail("node1", "nodectl runtime adopt"), "run `podman network create -d nodenet pods` first")
	m.run("podman network create -d nodenet pods")
	s.Want(s.Run("node1", "nodectl runtime adopt"), `^Podman +old +10\.244\.[0-9.]+ +connected$`)
	s.Want(s.Run("node1", "nodectl runtime adopt"), `^Podman +old +10\.244\.[0-9.]+ +is connected already$`)
	m.sees("podman run --rm --cap-add net_raw --network pods --rootfs /bb ping -c1 -W3 old", "1 packets received")
	s.Want(m.run("podman exec old ip route"),
		"^default via [0-9.]+ dev eth0 +metric 100", "^default via [0-9.]+ dev eth1 +metric 101")
	m.run("podman rm -f -t0 old")
}
