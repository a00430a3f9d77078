package lb

import (
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestExternalAddressOfAMachine: a service takes its declared ports on an
// address that a machine has, and nothing else.
func TestExternalAddressOfAMachine(t *testing.T) {
	x := with(svc("x", "10.96.1.1", "tcp", 88, 0, "10.244.0.2:8080"), func(s *state.ServiceView) {
		// Another node's, this node's, and those of a machine that is no node.
		externals("192.0.2.1", "192.0.2.13", "192.0.2.2", "2001:db8::1")(s)
		// Declared by mistake: the other node would be cut off.
		s.Ports = append(s.Ports, spec.ServicePort{Protocol: "tcp", Port: 8947})
		s.Backends[0].Targets = append(s.Backends[0].Targets, 8080)
	})
	announced := with(svc("y", "10.96.1.2", "tcp", 88, 0, "10.244.0.2:8080"), func(s *state.ServiceView) {
		externals("192.0.2.50", "192.0.2.3")(s)
		s.Announce = true
	})
	tp := newTopology(t, fenceView(x, announced))
	tp.node.sysctl("net/ipv4/icmp_ratelimit", "0")
	tp.outer.up("eth0", "192.0.2.2/24", "192.0.2.3/24")
	tp.outer.serve("peer", "192.0.2.1:8947", "192.0.2.1:8472")
	tp.outer.serve("machine", "192.0.2.2:7000", "192.0.2.2:7000")
	tp.outer.serve("peer", "192.0.2.3:7000", "192.0.2.3:7000")
	tp.node.serve("node", "192.0.2.13:7000", "192.0.2.13:7000")
	tests := map[string]struct {
		from        *space
		network, to string
		want        string
	}{
		"declared port, the node":                 {tp.node, "tcp", "192.0.2.1:88", "w1 192.0.2.11"},
		"declared port, a workload":               {tp.w2, "tcp", "192.0.2.1:88", "w1 10.244.0.3"},
		"declared port, IPv6":                     {tp.w2, "tcp", "[2001:db8::1]:88", "refused"}, // x has no such backend
		"declared port, outside":                  {tp.outer, "tcp", "192.0.2.13:88", "w1 192.0.2.1"},
		"declared port, no node's":                {tp.node, "tcp", "192.0.2.2:88", "w1 192.0.2.11"},
		"tunnel between the nodes":                {tp.node, "udp", "192.0.2.1:8472", "peer 192.0.2.11"},
		"port of the nodes that is declared":      {tp.node, "tcp", "192.0.2.1:8947", "peer 192.0.2.11"},
		"other port of a node":                    {tp.node, "tcp", "192.0.2.1:7000", "internet 192.0.2.11"},
		"other port of a node, a workload":        {tp.w2, "tcp", "192.0.2.1:7000", "internet 192.0.2.11"},
		"other port of a node, IPv6":              {tp.node, "tcp", "[2001:db8::1]:7000", "internet 2001:db8::11"},
		"other port of this node":                 {tp.outer, "tcp", "192.0.2.13:7000", "node 192.0.2.1"},
		"other port of a machine":                 {tp.node, "tcp", "192.0.2.2:7000", "machine 192.0.2.11"},
		"other port of a machine, a workload":     {tp.w2, "udp", "192.0.2.2:7000", "machine 192.0.2.11"},
		"other port, announced":                   {tp.node, "tcp", "192.0.2.50:7000", "refused"},
		"other port, announced, a workload":       {tp.w2, "tcp", "192.0.2.50:7000", "refused"},
		"other port, announced and soon a node's": {tp.node, "tcp", "192.0.2.3:7000", "refused"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) { calls(t, tt.from, tt.network, tt.to, tt.want) })
	}
	t.Run("echo", func(t *testing.T) {
		if !tp.node.ping(addr("192.0.2.1")) {
			t.Error("the other node does not answer")
		}
	})
	t.Run("it becomes a node's", func(t *testing.T) {
		v := fenceView(x, announced)
		v.Rev++
		v.Nodes[1].Addrs = append(v.Nodes[1].Addrs, addr("192.0.2.3"))
		tp.set(v)
		calls(t, tp.node, "tcp", "192.0.2.3:7000", "peer 192.0.2.11")
		calls(t, tp.node, "tcp", "192.0.2.3:88", "w1 192.0.2.11")
	})
}
