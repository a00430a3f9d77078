package lb

import (
	"strings"
	"testing"
)

// TestFixIsTried: the rules that should let our packets pass another firewall name all devices,
// but have a condition. Status stays red as long as packets are dropped.
func TestFixIsTried(t *testing.T) {
	tp := newTopology(t, testView())
	status := func(part string) func() bool {
		return func() bool {
			tp.w1.call("tcp", "10.244.1.2:8080")
			s := tp.lb.Status().Line()
			return !s.OK && strings.Contains(s.Error, part)
		}
	}
	tp.node.nft("table ip filter {\nchain FORWARD {\ntype filter hook forward priority 0; policy drop;\n}\n}\n", "-f", "-")
	eventually(t, "the firewall is noticed", status("chain ip filter FORWARD drops unmatched packets"))
	const devices = `iifname { "nn-t0", "nn-t1", "nn-t2", "nn-vx1" } `
	tp.node.nft("", "insert", "rule", "ip", "filter", "FORWARD", devices+"ip saddr 10.99.0.0/16 accept")
	eventually(t, "packets are still dropped", status("still drops packets from nn-t0 to eth0"))
	tp.node.nft("", "insert", "rule", "ip", "filter", "FORWARD", devices+"accept")
	tp.node.nft("", "insert", "rule", "ip", "filter", "FORWARD", "ct state established accept")
	eventually(t, "packets pass", func() bool {
		return tp.w1.call("tcp", "10.244.1.2:8080") == "far 10.244.0.2" && tp.lb.Status().Line().OK
	})
	if s := tp.node.nft("", "list", "tables"); strings.Contains(s, "nodenet-trial") {
		t.Errorf("left over:\n%s", s)
	}
}

// TestRuleForTheRange: status is red while a rule drops what workloads send each other, and its fix helps.
func TestRuleForTheRange(t *testing.T) {
	tp := newTopology(t, testView())
	tp.node.nft("table inet fw {\nchain forward {\ntype filter hook forward priority 0;\nip saddr 10.0.0.0/8 drop\n}\n}\n",
		"-f", "-")
	eventually(t, "the rule is noticed", func() bool {
		s := tp.lb.Status().Line()
		return !s.OK && strings.Contains(s.Error, "drops connections between workloads")
	})
	tp.node.nft(strings.TrimPrefix(tp.lb.Status().Line().Fix, "nft ")+"\n", "-f", "-")
	eventually(t, "packets pass", func() bool {
		return tp.w1.call("tcp", "10.244.1.2:8080") == "far 10.244.0.2" && tp.lb.Status().Line().OK
	})
}

// TestRemovedFirewallIsNotTried: a trial would blame it for the packets that policies drop.
func TestRemovedFirewallIsNotTried(t *testing.T) {
	tp := newTopology(t, testView())
	tp.node.nft("table inet fw {\nchain forward {\ntype filter hook forward priority 0; policy drop;\n}\n}\n", "-f", "-")
	eventually(t, "the firewall is noticed", func() bool {
		return strings.Contains(tp.lb.Status().Line().Error, "drops unmatched packets")
	})
	tp.node.nft("", "delete", "table", "inet", "fw")
	eventually(t, "status is ok", func() bool {
		s := tp.lb.Status().Line()
		if strings.Contains(s.Error, "will show whether packets pass") {
			t.Fatalf("a trial without a firewall: %s", s.Error)
		}
		return s.OK
	})
}
