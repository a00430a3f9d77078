package lb

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// fenceView has two nodes. The second one, which the outside host plays,
// listens on ports of its own, and has an address that is no LAN's.
func fenceView(services ...*state.ServiceView) *state.View {
	v := testView()
	return state.NewView(state.View{
		Rev: 9, Self: selfID, Networks: v.Networks,
		Nodes: []state.NodeView{
			{ID: selfID, Node: state.Node{Name: "n1", Advertise: addr("192.0.2.11")}},
			{ID: otherID, TunnelPorts: []uint16{8472}, Node: state.Node{Name: "n2", Advertise: addr("192.0.2.1"), SyncPort: 8947,
				LANs: []state.LAN{{Addr: pfx("2001:db8::1/64")}}, Addrs: []netip.Addr{addr("192.0.2.2")}}},
		},
		Publishes: []spec.Publish{pub("", "tcp", 8080, "192.0.2.1:8947")},
	}, nil, services)
}

// TestWorkloadsDoNotReachNodePorts sends packets to every address by which a
// workload could reach the ports on which nodes listen for their peers.
func TestWorkloadsDoNotReachNodePorts(t *testing.T) {
	tp := newTopology(t, fenceView(
		with(svc("leads", "10.96.1.1", "tcp", 80, 30101, "192.0.2.1:8947@other"), externals("203.0.113.1")),
		svc("own", "10.96.1.2", "tcp", 80, 0, "192.0.2.11:7947"),
	))
	// Refusals are what these tests wait for, and the kernel limits them.
	tp.node.sysctl("net/ipv4/icmp_ratelimit", "0")
	tp.node.sysctl("net/ipv6/icmp/ratelimit", "0")
	tp.outer.up("eth0", "192.0.2.2/24")
	for _, a := range []string{"0.0.0.0", "[::]"} {
		tp.node.serve("node", a+":7946", a+":7946")
		tp.node.serve("node", a+":7947", a+":4789")
		tp.node.serve("node", a+":9000", a+":9000")
		tp.outer.serve("peer", a+":7946", a+":7946")
		tp.outer.serve("peer", a+":8947", a+":8472")
		tp.outer.serve("peer", a+":7947", a+":4789") // no ports of that node's daemon
	}
	refused := func(name string, from *space, targets ...string) {
		t.Run(name, func(t *testing.T) {
			for _, to := range targets {
				address, network, _ := strings.Cut(to, "/")
				if got := from.call(network, address, "refused"); got != "refused" {
					t.Errorf("%s: %s, want it refused", to, got)
				}
			}
		})
	}
	refused("another node", tp.w1, "192.0.2.1:7946/udp", "192.0.2.1:7946/tcp", "192.0.2.1:8947/tcp", "192.0.2.1:8472/udp",
		"192.0.2.2:8472/udp", "[2001:db8::1]:8472/udp", "[2001:db8::1]:8947/tcp")
	refused("its own node", tp.w1, "192.0.2.11:7946/udp", "192.0.2.11:7947/tcp", "192.0.2.11:4789/udp", "192.0.2.13:4789/udp",
		"10.244.0.1:7946/tcp", "10.244.0.1:4789/udp", "[2001:db8::11]:4789/udp", "[fd00:10:244::1]:7947/tcp")
	t.Run("after translation", func(t *testing.T) {
		for _, to := range []string{"10.96.1.1:80", "10.96.1.2:80", "192.0.2.11:30101", "203.0.113.1:80", "192.0.2.11:8080"} {
			if got := tp.w1.call("tcp", to); got != "refused" && got != "timeout" {
				t.Errorf("%s: %s, want no connection", to, got)
			}
		}
	})
	t.Run("from another node's workload", func(t *testing.T) { // it keeps its address on the way here
		far := net.ParseIP("10.244.1.2")
		if got := tp.outer.callFrom(&net.UDPAddr{IP: far}, "udp", "10.244.0.1:4789", "refused"); got != "refused" {
			t.Errorf("the bridge's address: %s, want it refused", got)
		}
		if got := tp.outer.callFrom(&net.TCPAddr{IP: far}, "tcp", "192.0.2.11:7947", "refused"); got != "refused" {
			t.Errorf("the host's address: %s, want it refused", got)
		}
	})
	t.Run("fragments", func(t *testing.T) {
		for _, to := range []string{"192.0.2.1:8472", "192.0.2.11:4789"} {
			c := tp.w1.dialUDP(to)
			defer c.Close()
			if _, err := c.Write(make([]byte, 4000)); err != nil {
				t.Fatal(err)
			}
			_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
			var ne net.Error
			if _, err := c.Read(make([]byte, 100)); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("%s: %v (timeout: %v), want it refused", to, err, errors.As(err, &ne) && ne.Timeout())
			}
		}
	})
	t.Run("all else passes", func(t *testing.T) {
		calls(t, tp.outer, "tcp", "192.0.2.11:7947", "node 192.0.2.1")
		calls(t, tp.outer, "udp", "192.0.2.11:4789", "node 192.0.2.1")
		calls(t, tp.outer, "udp", "[2001:db8::11]:4789", "node 2001:db8::1")
		calls(t, tp.node, "udp", "192.0.2.1:8472", "peer 192.0.2.11")
		calls(t, tp.node, "tcp", "192.0.2.1:8947", "peer 192.0.2.11")
		calls(t, tp.w1, "tcp", "192.0.2.11:9000", "node 10.244.0.2")
		calls(t, tp.w1, "tcp", "192.0.2.1:7947", "peer 192.0.2.11")
		calls(t, tp.w1, "udp", "192.0.2.1:4789", "peer 192.0.2.11")
	})
}
