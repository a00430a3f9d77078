package net

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

// dockerHost gives the namespace "docker" the bridge and the rules of Docker 28, with two containers. The first one
// publishes port 7. It runs on the machine.
const dockerHost = `ip netns exec docker sh -e <<'END'
sysctl -qw net.ipv4.ip_forward=1
ip link add docker0 up type bridge
ip address add 172.17.0.1/16 dev docker0
for n in 2 3; do
  ip link add veth$n type veth peer name eth0 netns container$n
  ip link set veth$n master docker0 up
  ip -n container$n link set eth0 up
  ip -n container$n address add 172.17.0.$n/16 dev eth0
  ip -n container$n route add default via 172.17.0.1
done
iptables-nft-restore <<RULES
*raw
-A PREROUTING -d 172.17.0.2 ! -i docker0 -j DROP
-A PREROUTING -d 172.17.0.3 ! -i docker0 -j DROP
COMMIT
*nat
:DOCKER -
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A DOCKER -i docker0 -j RETURN
-A DOCKER ! -i docker0 -p tcp --dport 7 -j DNAT --to 172.17.0.2:7
-A DOCKER ! -i docker0 -p udp --dport 7 -j DNAT --to 172.17.0.2:7
COMMIT
*filter
:FORWARD DROP
:DOCKER -
:DOCKER-USER -
:DOCKER-FORWARD -
:DOCKER-CT -
:DOCKER-BRIDGE -
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER-FORWARD -j DOCKER-CT
-A DOCKER-FORWARD -j DOCKER-BRIDGE
-A DOCKER-FORWARD -i docker0 -j ACCEPT
-A DOCKER-CT -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-BRIDGE -o docker0 -j DOCKER
-A DOCKER -d 172.17.0.2 ! -i docker0 -o docker0 -p tcp --dport 7 -j ACCEPT
-A DOCKER -d 172.17.0.2 ! -i docker0 -o docker0 -p udp --dport 7 -j ACCEPT
-A DOCKER ! -i docker0 -o docker0 -j DROP
COMMIT
RULES
END`

// server is a host with two containers, and a machine on its LAN.
type server struct {
	name                  string
	host                  netip.Addr
	first, second, remote *scenario.Workload
	service               netip.Addr // by which the second container reaches the first; invalid: its address
	daemons               []int
}

func (s server) path(from, to *scenario.Workload, via netip.Addr) path {
	return path{name: s.name, client: "/run/netns/" + from.Name, server: "/run/netns/" + to.Name,
		addr: netip.MustParseAddr(to.Addr), vip: via, daemons: s.daemons}
}

// TestPacketPathOfOneNode is TestPacketPath for the paths of a single server, against Docker's bridge and rules.
func TestPacketPathOfOneNode(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-packet")
	}
	all := scenario.New(t)
	var servers []server
	for i, build := range paired.Builds() {
		settings := []string{""}
		if i == 0 {
			settings = append(settings, "fast_tunnel")
		}
		for _, setting := range settings {
			s := all.Part(t)
			s.Up(lab.Options{Nodes: 1, Binary: build.Program("nodectl")})
			if len(servers) == 0 {
				servers = append(servers, likeDocker(s))
			}
			node := oneNode(s, setting, len(servers))
			node.name = strings.TrimSuffix(build.Name+", "+setting, ", ")
			servers = append(servers, node)
		}
	}

	for _, kind := range []struct {
		name string
		path func(server) path
	}{
		{"between containers", func(s server) path { return s.path(s.second, s.first, s.service) }},
		{"published port", func(s server) path { return s.path(s.remote, s.first, s.host) }},
		{"masquerade", func(s server) path { return s.path(s.second, s.remote, netip.Addr{}) }},
	} {
		t.Run(kind.name, func(t *testing.T) {
			var paths []path
			for _, s := range servers {
				p := kind.path(s)
				p.name = kind.name + ", " + p.name
				paths = append(paths, p)
			}
			comparePaths(t, paths, roundTrip, megabytes, newConnection, datagrams)
		})
	}
}

func likeDocker(s *scenario.Scenario) server {
	host := s.Host("docker", "192.168.1.50")
	container := func(n int) *scenario.Workload {
		w := s.Existing(fmt.Sprint("container", n))
		w.Addr = fmt.Sprint("172.17.0.", n)
		s.Netns(w.Name)
		return w
	}
	docker := server{name: "Docker's rules", host: netip.MustParseAddr(host.Addr), first: container(2),
		second: container(3), remote: s.Host("remote", "192.168.1.60")}
	s.Shell(scenario.Machine, dockerHost)
	return docker
}

// oneNode gives the node of a lab its containers. number makes their names unique.
func oneNode(s *scenario.Scenario, setting string, number int) server {
	if setting != "" {
		s.AddNodeSetting(1, setting)
	}
	n := s.Lab.Node(1)
	addFirewall(s, filepath.Base(n.Netns))
	node := server{host: n.Addr, daemons: []int{n.Proc.PID}, first: s.Workload(1, fmt.Sprint("first", number), ""),
		second: s.Workload(1, fmt.Sprint("second", number), ""), remote: s.Host(fmt.Sprint("remote", number), "192.168.1.61")}
	inside := node.path(node.second, node.first, netip.Addr{})
	inside.addService(s)
	node.service = inside.vip
	for _, port := range []string{"7", "7/udp"} {
		s.Run("node1", "nodectl publish add "+port+" "+node.first.Addr+":7")
	}
	return node
}
