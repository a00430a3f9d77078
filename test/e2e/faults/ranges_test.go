package faults

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// siteUses gives addresses to a web server behind the nodes' default routes.
func siteUses(s *scenario.Scenario, addrs ...string) {
	s.T().Helper()
	s.Host("site", "192.168.1.50").Serve(80)
	script := "ip address add fd00:1::50/64 dev eth0 nodad; ip route add 10.244.0.0/16 via 192.168.1.11"
	for _, a := range addrs {
		script += "; ip address add " + a + " dev lo"
	}
	s.Shell(scenario.Machine, "ip netns exec site sh -ec '"+script+"'")
	for i := 1; i <= 2; i++ {
		s.Shell(nodeName(i), fmt.Sprintf(`ip address add fd00:1::1%d/64 dev eth0 nodad
			ip route replace default via 192.168.1.50; ip -6 route replace default via fd00:1::50`, i))
	}
}

// foreignContainer is on node1, and masqueraded as Docker's are.
func foreignContainer(s *scenario.Scenario) *scenario.Workload {
	s.T().Helper()
	s.Netns("foreign")
	s.Shell("node1", `ip link add other0 up type bridge; ip link add other1 up master other0 type veth peer name eth0 netns foreign
		ip address add 172.17.0.1/16 dev other0; ip address add fd00:17::1/64 dev other0 nodad
		ip -n foreign address add 172.17.0.2/16 dev eth0; ip -n foreign address add fd00:17::2/64 dev eth0 nodad
		ip -n foreign link set eth0 up; ip -n foreign route add default via 172.17.0.1; ip -n foreign route add default via fd00:17::1
		echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
		nft 'add table inet other { chain post { type nat hook postrouting priority 99; iifname other0 masquerade; }; }'`)
	return s.Existing("foreign")
}

func connectFrom(t *testing.T, namespace, addr string) (c net.Conn) {
	t.Helper()
	must(t, netns.In(filepath.Join("/run/netns", namespace), func() (err error) {
		c, err = net.DialTimeout("tcp", net.JoinHostPort(addr, "80"), soon)
		return err
	}))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func curlTo(addr string) string { return "curl -sS -m 20 http://" + net.JoinHostPort(addr, "80") }

// Containers lost a company's network to the pod range in docker/for-mac#4429.
func TestOnlyAssignedAddresses(t *testing.T) {
	for _, overlay := range []string{"vxlan", "auto", "encrypted"} {
		t.Run(overlay, func(t *testing.T) {
			s := scenario.Up(t, lab.Options{Nodes: 2, Stopped: true, Nodefile: `network pods 10.244.0.0/16 fd00:244::/112 {
				overlay ` + strings.Replace(overlay, "encrypted", "vxlan", 1) + `
				masquerade
			}
			services 10.96.0.0/12 fd00:96::/108
			`})
			used := []string{"10.100.0.5", "fd00:96::4:5", "10.244.0.77", "fd00:244::177", "10.96.0.11"}
			siteUses(s, used...)
			foreign := foreignContainer(s)
			foreign.Run(curlTo("10.244.0.77"))
			s.Run("node1", curlTo("fd00:244::177"))
			start(t, s, "node1", "node2")
			if overlay == "encrypted" {
				s.Run("node1", "nodectl encryption on")
				s.Until("node1", "nft list table inet nodenet", "gate_plain_new")
				converged(t, s)
			}
			a, web := s.Workload(1, "a", ""), s.Workload(2, "web", "--label app=web")
			web.Serve(80)
			s.Want(a.Addr, `^10\.244\.2\.`)
			foreign.Run(curlTo("10.96.0.11"))
			s.Run("node1", "nodectl service add web --port 80 --select app=web")
			converged(t, s)
			for _, addr := range used {
				s.Want(s.Run("node1", curlTo(addr)), "site")
				s.Want(foreign.Run(curlTo(addr)), "site")
			}

			t.Log("no packet of a workload leaves, nor does one of a neighbour loop")
			site := s.Existing("site")
			site.Run(`nft 'add table inet t { chain c { type filter hook prerouting priority 0; udp dport 9 counter; }; }'`)
			for _, addr := range used {
				a.Run("bash -c 'echo >/dev/udp/" + addr + "/9'")
			}
			site.Run("bash -c 'echo >/dev/udp/10.244.99.9/9'")
			s.Want(a.Fail("ping -c 1 -W 20 10.244.0.77"), "Host Unreachable")
			s.Want(site.Run("nft list table inet t"), "packets 0 ")

			t.Log("the last service ends its connections")
			s.Shell("node1", "nodectl trust add 172.17.0.0/16; nodectl trust add fd00:17::/64")
			var open []net.Conn
			for _, namespace := range []string{s.Lab.Name() + "-node1", "foreign", "a"} {
				open = append(open, connectFrom(t, namespace, "10.96.1.0"), connectFrom(t, namespace, "fd00:96::100"))
			}
			s.Run("node1", "nodectl service rm web")
			for _, c := range open {
				must(t, c.SetDeadline(time.Now().Add(soon)))
				_, err := c.Write([]byte("GET"))
				if err == nil {
					_, err = c.Read(make([]byte, 1))
				}
				if !errors.Is(err, unix.ECONNRESET) {
					t.Errorf("%s to %s: %v, want a reset", c.LocalAddr(), c.RemoteAddr(), err)
				}
			}
		})
	}
}

// In tailscale/tailscale#21249, DHCP gives a host a route to its provider's name server, which is inside the range.
func TestOtherNodesSkipAHostsAddresses(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Stopped: true, Nodefile: pinned})
	siteUses(s, "10.96.0.11", "10.96.1.5")
	s.Run("node2", "ip route add 10.96.0.11 via 192.168.1.50 proto dhcp metric 100")
	connectFrom(t, s.Lab.Name()+"-node2", "10.96.1.5")
	start(t, s, "node1", "node2")
	s.Run("node1", "nodectl service add next --port 80")
	s.Want(s.Run("node1", "nodectl service ls"), `10\.96\.2\.0`)
	s.Run("node1", "nodectl service add beside --port 80 --vip 10.96.1.6")
	converged(t, s)
	s.Want(s.Run("node2", curlTo("10.96.0.11")), "site")
	s.Want(s.Run("node2", curlTo("10.96.1.5")), "site")
	s.Want(s.Run("node2", "nodectl status -o json"), "range-shared")
}

// TestChosenRanges also has the joins that must not be refused.
func TestChosenRanges(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Idle: true})
	packaged, err := os.ReadFile("../../../packaging/Nodefile")
	must(t, err)
	prepare(t, s, 1)
	prepare(t, s, 2)
	for i := 1; i <= 2; i++ {
		must(t, os.RemoveAll(filepath.Join(s.Lab.Node(i).Dir, "state")))
		must(t, os.WriteFile(filepath.Join(s.Lab.Node(i).Dir, "Nodefile"), packaged, 0o600))
	}
	siteUses(s, "10.100.0.5", "10.244.0.5")
	foreignContainer(s)
	connectFrom(t, "foreign", "10.100.0.5")
	connectFrom(t, s.Lab.Name()+"-node1", "10.244.0.5")
	must(t, s.Lab.Start(t.Context(), "node1"))
	const chosen = "ranges +ok +network pods 10.144.0.0/16, services 10.112.0.0/16, resolver 10.112.0.10"
	s.Until("node1", "nodectl status", chosen)
	web := s.Workload(1, "web", "--label app=web")
	web.Serve(80)
	s.Want(web.Run(curlTo("10.100.0.5")), "site")
	s.Run("node1", "nodectl service add web --port 80 --select app=web")
	s.Want(s.Run("node1", "nodectl network add apps"), "10.245.0.0/16")
	join := func() string {
		token, err := s.Lab.Exec(t.Context(), "node1", "nodectl", "token")
		must(t, err)
		out := s.Run("node2", "nodectl join "+strings.TrimSpace(token))
		start(t, s, "node2")
		s.Want(s.Run("node2", "nodectl status"), chosen)
		connectFrom(t, s.Lab.Name()+"-node2", "10.112.0.11")
		return out
	}

	t.Log("a client with the manual's route, and a connection to a service")
	s.Run("node1", "nodectl trust add 192.168.1.12")
	s.Run("node2", "ip route add 10.112.0.0/16 via 192.168.1.11")
	connectFrom(t, s.Lab.Name()+"-node2", "10.112.0.11")
	s.Reject(join(), "route 10.112", "all nodes")

	t.Log("a former member with its old sockets")
	s.Run("node2", "nodectl leave --yes")
	s.Eventually("the daemon stops", soon, func() error {
		if s.Lab.Node(2).Proc.Alive() {
			return errors.New("it runs")
		}
		return nil
	})
	s.Run("node2", "nodectl cleanup")
	must(t, os.RemoveAll(filepath.Join(s.Lab.Node(2).Dir, "state")))
	join()

	s.Run("node1", "nodectl snapshot save all.snap")
	s.Run("node2", "install -D -t restored "+s.Lab.Node(2).Dir+"/state/cluster.secret")
	s.Run("node2", "nodectl snapshot restore --alone --state "+s.Dir()+"/restored all.snap")
	s.Want(s.Run("node2", "cat restored/cluster.json"), `"pods": "10.144.0.0/16"`, `"dns": "10.112.0.10"`)
}
