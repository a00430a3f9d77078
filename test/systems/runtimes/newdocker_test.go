package runtimes

import (
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// moveDaemon restarts the node's daemon inside the machine, where it sees the network namespaces of Docker.
func (m *machine) moveDaemon() {
	m.s.T().Helper()
	must(m.s.T(), m.s.Lab.Kill(m.s.T().Context(), m.node, unix.SIGTERM))
	m.start("nodectl run --config /node/Nodefile --state /node/state --socket /node/nodectl.sock")
	m.sees("nodectl status", m.node)
}

// withIPv6 gives node1 and the router IPv6 addresses on their LAN.
func withIPv6(s *scenario.Scenario) {
	s.T().Helper()
	s.Run("node1", "ip address add 2001:db8:1::11/64 dev eth0 nodad")
	lan := s.Match(s.Run("router", "ip -o route get 192.168.1.11"), `dev (\S+)`)
	s.Run("router", "ip address add 2001:db8:1::1/64 dev "+lan+" nodad")
}

const (
	curl   = "curl -sSg -m 5 "
	hello  = " bb sh -c 'hostname >/index.html; exec httpd -f'"
	node4  = "http://192.168.1.11:"
	node6  = "http://[2001:db8:1::11]:"
	create = "docker network create "
)

// What Docker does differently from version 28 on.
func TestSystemNewDocker(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: dockerNetworks})
	m := onNode(s, 1, servers.NewDockerLayer(t))
	m.moveDaemon()
	withIPv6(s)
	m.connectDocker()
	m.hasNetwork("storage")
	version := m.run("docker version -f '{{.Server.Version}}'")
	if major, _ := strconv.Atoi(s.Match(version, `^(\d+)\.`)); major < 28 {
		t.Fatalf("this is Docker %s", version)
	}

	t.Log("disable_ipv6 holds, also where Docker does not know that the network has IPv6")
	m.run(create + "-d nodenet --ipam-driver nodenet plain")
	const off = " --sysctl net.ipv6.conf.all.disable_ipv6=1"
	m.sees("docker run --rm --network plain bb ip address show eth0", "inet6 fd")
	for _, flags := range []string{"pods" + off, "plain" + off,
		"name=plain,driver-opt=com.docker.network.endpoint.sysctls=net.ipv6.conf.IFNAME.disable_ipv6=1"} {
		m.run(run + "four --network " + flags + " bb sleep 1000")
		s.Reject(m.run("docker exec four ip address show eth0"), "inet6")
		s.Reject(s.Until("node1", "nodectl endpoints", `four\.`), `four\..*fd..:`)
		m.run("docker rm -f four")
	}

	t.Log("one network is the gateway for IPv4, and another for IPv6")
	m.run(create + "--ipv4=false --ipv6 --subnet fd00:6::/64 six")
	m.run(run + "apart -h apart -p 8080:80 --network storage" + hello)
	s.Until("router", curl+node6+"8080", "apart")
	for _, command := range []string{"network connect six", "restart -t0", "network disconnect six"} {
		m.run("docker " + command + " apart")
		s.Until("router", curl+node4+"8080", "apart")
		s.Until("router", curl+node6+"8080", "apart")
	}

	t.Log("an adopted container keeps the ports that Docker chose, or is refused")
	m.run(run + "chosen -p 80 bb sleep 1000")
	if out, err := m.try("nodectl runtime adopt chosen 2>&1"); err != nil { // pods is dual-stack
		s.Want(out, "Docker chose its published ports.* without IPv6$")
	}
	s.Want(m.run("nodectl runtime adopt --network storage chosen"), `\d +connected$`)
	s.Want(m.run("docker restart -t0 chosen; docker port chosen"), `80/tcp -> 0\.0\.0\.0:`)
	m.run(run + "fixed -h fixed -p 8081:80" + hello + " && nodectl runtime adopt fixed && docker restart -t0 fixed")
	s.Until("router", curl+node4+"8081", "fixed")
	s.Until("router", curl+node6+"8081", "fixed")

	t.Log("workloads reach as much of a bridge without NAT as the LAN does")
	const mode = " -o com.docker.network.bridge.gateway_mode_ipv4="
	const twoPorts = " bb sh -c 'hostname >/index.html; httpd -p 82; exec httpd -f'"
	m.run("iptables -P FORWARD DROP; nodectl runtime setup")
	m.run(create + "--subnet 172.30.0.0/24" + mode + "routed routed")
	m.run(create + "--subnet 172.31.0.0/24" + mode + "nat-unprotected open")
	m.run(run + "routed -h routed --network routed --ip 172.30.0.9 -p 79-81" + twoPorts)
	m.run(run + "open -h open --network open --ip 172.31.0.9" + twoPorts)
	const client = "docker exec apart "
	m.sees(client+wget+"http://172.30.0.9", "routed")
	m.sees(client+"ping -c1 -W3 172.30.0.9", "1 packets received")
	m.sees(client+wget+"http://172.31.0.9:82", "open")
	s.Want(m.run("docker exec routed "+wget+"http://127.0.0.1:82"), "routed")
	s.Want(m.run(client+"wget -qO- -T 1 http://172.30.0.9:82 2>&1 || true"), "timed out")
	s.Want(m.run("nft list table ip nodenet-containers"), `172\.30\.0\.9 tcp dport (79-81|>= 79 tcp dport < 82) `)
	m.run("docker rm -f apart chosen fixed routed open")
	s.Gone("node1", "nft list ruleset", `172\.30\.0\.9`)
}
