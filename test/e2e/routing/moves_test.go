package routing

import (
	"errors"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/scenario"
)

// TestNextHopsChange: a router rehashes its ECMP routes (metallb/metallb#3, projectcalico/calico#11159).
func TestNextHopsChange(t *testing.T) {
	m := upMoving(scenario.New(t), lab.Options{Nodes: 3})
	m.route(1, 2)
	conns := m.hold(8, routedAddrs...)
	m.kept("a next hop is added", conns, func() { m.route(1, 2, 3) })
	conns = append(conns, m.hold(8, routedAddrs...)...)
	for i := 1; i <= 3; i++ {
		m.kept("one next hop is left", conns, func() { m.route(i) })
	}
	m.Want(m.Run("outside", "nstat -asz IcmpInDestUnreachs Icmp6InPktTooBigs"), `Unreachs +0 `, `Bigs +0 `)

	// A client's TTL is not the hop counter, even if it looks like it.
	for _, ttl := range []string{"2", "165", "180", "255"} {
		m.route(1)
		conns := m.hold(1, routed4, routed6)
		m.route(3)
		m.Run("outside", "sysctl -w net.ipv6.conf.eth0.hop_limit="+ttl+" net.ipv4.ip_default_ttl="+ttl)
		m.kept("TTL "+ttl, conns)
		m.Run("outside", "sysctl -w net.ipv6.conf.eth0.hop_limit=64 net.ipv4.ip_default_ttl=64")
	}

	// "Packet too big" arrives at another node than the connection's (projectcalico/calico#13667, cilium/cilium#34380).
	m.route(1)
	conns = m.hold(4, routedAddrs...)
	m.route(2)
	m.Shell("router", "ip route add 203.0.113.10 dev eth1 mtu lock 1300; ip route add 2001:db8:ff::10 dev eth1 mtu lock 1300")
	m.kept("the path to the client narrows", conns)

	m.kept("the daemon that passes them on is restarted", conns, func() {
		m.must(errors.Join(m.Lab.Kill(t.Context(), "node2", syscall.SIGKILL), m.Lab.Start(t.Context(), "node2")))
	}, m.settle)
	m.kept("its firewall is flushed", conns, func() {
		m.Run("node2", "nft flush ruleset")
		m.Until("node2", "nft list tables", "(?s)inet nodenet$.*ip nodenet-passon") // see passon.Rules.Restore
	})

	// Connections through a dead node are reset, and the others go on.
	m.route(3)
	others := slices.DeleteFunc(m.hold(8, routed4, routed6), func(c *heldConn) bool { return c.backend == "node1" })
	m.route(2)
	m.must(m.Lab.Cut("node1", "", false))
	for _, node := range m.nodes[1:] {
		m.Until(node, "nodectl peers", `node1 .*dead`)
	}
	errs := conns.broken(time.Minute)
	if len(errs) != len(conns) || slices.ContainsFunc(errs, func(err error) bool { return !errors.Is(err, syscall.ECONNRESET) }) {
		t.Errorf("%d connections through a dead node ended with %v", len(conns), errs)
	}
	m.kept("another node is dead", others)
	m.kept("the router uses it before its peers do", others, func() {
		m.Until("node1", "nodectl peers", `node2 .*dead`, `node3 .*dead`)
		m.must(m.Lab.Heal("", ""))
		m.route(1)
	}, m.settle)

	m.must(m.Lab.Kill(t.Context(), "node2", syscall.SIGTERM))
	m.Run("node2", "nft flush table ip nodenet-passon") // an empty table is removed too
	m.Run("node2", "nodectl cleanup -c "+m.Lab.Node(2).Dir+"/Nodefile")
	m.Reject(m.Run("node2", "nft list tables"), "passon")
}

// TestOwnerReturns: the owner of an address on a LAN fails, and takes it back. With two nodes, neither has a majority.
func TestOwnerReturns(t *testing.T) {
	m := upMoving(scenario.New(t), lab.Options{Nodes: 2, Encrypt: true})
	first := m.owner(onLAN4, "")
	m.must(m.Lab.Cut(first, "", false))
	second := m.owner(onLAN4, first)
	m.owner(onLAN6, first)
	m.Until(first, "nodectl peers", second+` .*dead`)
	m.Run(second, "nodectl service add lan --port 80:8080 --select at="+second+" --announce --address "+onLAN4+" --address "+onLAN6)
	conns := m.hold(8, onLAN4, onLAN6)
	m.kept("the owner returns", conns, func() {
		m.must(m.Lab.Heal("", ""))
		m.learned(onLAN4, first)
	})
	m.kept("the other node is drained", conns, func() {
		m.Run(second, "nodectl node drain --detach")
		m.learned(onLAN6, first)
	})
}

// TestMovesByBGP: a drain and its end change the next hops, and a slow restart changes nothing.
func TestMovesByBGP(t *testing.T) {
	m := upMoving(scenario.New(t), lab.Options{Nodes: 3, Nodefile: "bgp {\nas 65001\npeer 192.168.1.1 as 65000\n" +
		"peer fd00:1::1 as 65000\nservice_range\ngraceful_restart 1h\n}\n"})
	router := bird.Router(t, m.Lab, "")
	hops := func(nodes ...int) {
		router.WaitHops("10.96.0.0/12", nodes...)
		for _, a := range routedAddrs {
			addr := netip.MustParseAddr(a)
			router.WaitHops(netip.PrefixFrom(addr, addr.BitLen()).String(), nodes...)
		}
	}
	const vip, single = "10.96.0.80", "198.51.100.3"
	m.Run("node1", "nodectl trust add 203.0.113.0/24")
	m.Run("node1", "nodectl service add single --port 80:8080 --select at=node1 --vip "+vip+" --address "+single)
	router.WaitHops(single+"/32", 1, 2, 3)
	hops(1, 2, 3)
	conns := m.hold(10, vip, routed4, routed6) // a drained ingress would close its idle ones
	m.kept("a drain", conns, func() { m.Run("node1", "nodectl node drain --detach"); hops(2, 3) })
	conns = append(conns, m.hold(6, routedAddrs...)...)
	m.kept("its end", conns, func() { m.Run("node1", "nodectl node drain --undo --detach"); hops(1, 2, 3) })

	router.WaitHops(single+"/32", 1, 2, 3)
	m.Run("router", "ip route add "+routed4+" via 192.168.1.11 metric 0")
	conns = m.hold(6, routed4)
	m.Run("router", "ip route replace "+routed4+" via 192.168.1.12 metric 0")
	before := len(router.Withdrawn())
	m.kept("the daemon of their node is down", conns, func() {
		router.Restart("node1", func() error {
			err := m.Lab.Kill(t.Context(), "node1", syscall.SIGKILL)
			m.Until("node2", "nodectl service ls", `^web\.default .* 2/3`)
			return errors.Join(err, m.Lab.Start(t.Context(), "node1"))
		})
	})
	if lost := router.Withdrawn()[before:]; len(lost) > 0 {
		t.Errorf("the restart withdrew routes: %v", lost)
	}
}
