package overlay

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/spec"
)

const (
	testMarks = 0xff000000

	tailscale  = "ip rule add pref 5270 lookup 52; "
	wgQuick    = "ip route add default dev vpn table 51820; ip rule add not fwmark 51820 table 51820; "
	wgQuickLAN = "ip rule add table main suppress_prefixlength 0"
	secondCard = "ip route add default via 172.20.0.1 table 101; ip rule add pref 1000 from 172.20.0.11 lookup 101; "

	// reply is a workload's packet to a client outside, and toFar one to a workload of node2.
	reply = "203.0.113.7 from 10.244.1.2 iif nn-pods"
	toFar = "10.244.2.2 from 10.244.1.2 iif nn-pods"
)

// guestNode is node1 of two, on a host with the further links vpn and eth1.
type guestNode struct {
	*testNode
	c    *cluster
	plan Plan
}

func newGuestNode(t *testing.T) *guestNode {
	c := newCluster(t, spec.OverlayVXLAN, 2)
	c.view.Nodes[1].GossipPort = 7946
	c.view.Networks[0].Own = append(c.view.Networks[0].Own, block(0))
	n := &guestNode{testNode: c.nodes[0], c: c}
	n.shell(`set -e; ip link add vpn type veth peer name eth1; ip link set vpn up; ip link set eth1 up
		ip address add 100.64.0.1/32 dev vpn; ip address add 172.20.0.11/24 dev eth1
		ip route replace default via 192.0.2.254`)
	c.once()
	n.follow()
	return n
}

// follow applies the plan for the host as it is now.
func (n *guestNode) follow() {
	n.t.Helper()
	l := testLocal()
	l.Marks = testMarks
	n.do(func() (err error) {
		l.Net, err = host.Observe(l.Underlay)
		return err
	})
	n.c.view.Rev++
	n.plan = Derive(n.c.view, l)
	n.ov.Set(n.plan)
	if err := n.ov.loop.Pass(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
}

func (n *guestNode) ip(args string) string {
	out, _ := exec.Command("nsenter", "--net="+n.path, "sh", "-c", "ip "+args).CombinedOutput() // errors are answers
	return string(out)
}

// leaves checks the kernel's choice for a packet. The words NODE2, ETH0, ETH1 and VPN stand for their marks.
func (n *guestNode) leaves(packet, want string) {
	n.t.Helper()
	marks := []string{"NODE2", fmt.Sprint(n.c.view.Marks(testMarks)[id2].Bits)}
	for _, e := range n.plan.Entrances {
		marks = append(marks, strings.ToUpper(e.Dev), fmt.Sprint(e.Mark))
	}
	if got := n.ip("route get " + strings.NewReplacer(marks...).Replace(packet)); !strings.Contains(got, want) {
		n.t.Errorf("%s: %swant %s\n%s", packet, got, want, n.ip("rule"))
	}
}

// Each set-up comes after nodenet, step by step. The kernel is asked for the way of packets.
func TestRulesOfOthers(t *testing.T) {
	type ways map[string]string
	for name, tt := range map[string]struct {
		steps    []string
		ways     ways
		overlaps int
	}{
		"subnet route": {steps: []string{tailscale + "ip route add 10.0.0.0/8 dev vpn table 52"},
			ways: ways{"10.9.0.1": "dev vpn", "10.96.1.1": "dev lo", "10.100.0.5": "dev vpn", "10.244.99.5": "dev vpn"}},
		"route inside a range": {steps: []string{tailscale + "ip route add 10.100.0.0/24 dev vpn table 52"},
			ways: ways{"10.100.0.1": "dev vpn", "10.96.1.1": "dev lo"}, overlaps: 1},
		"exit node with LAN access": {steps: []string{tailscale + `ip route add default dev vpn table 52
			ip route add throw 10.244.1.0/24 table 52; ip route add throw 192.0.2.0/24 table 52`},
			ways: ways{reply: "dev vpn", reply + " mark ETH0": "dev eth0", "192.0.2.2": "dev eth0"}},
		"exit node": {steps: []string{tailscale + `ip route add default dev vpn table 52
			ip route add 10.244.1.0/24 dev vpn table 52; ip route add 192.0.2.0/24 dev vpn table 52`},
			ways: ways{"192.0.2.2 ipproto tcp dport 22": "dev vpn", "192.0.2.2 ipproto udp dport 7946": "dev eth0",
				"192.0.2.9 ipproto tcp sport 7946": "dev eth0"}},
		"wg-quick": {steps: []string{wgQuick + wgQuickLAN},
			ways: ways{reply: "dev vpn", reply + " mark ETH0": "dev eth0", "192.0.2.9": "dev eth0",
				"203.0.113.7 mark 51820": "dev eth0"}},
		"wg-quick, seen halfway": {steps: []string{wgQuick, wgQuickLAN},
			ways: ways{reply: "dev vpn", "192.0.2.9": "dev eth0"}},
		"wg-quick after a rule that ours could jump over": {
			steps: []string{wgQuick + wgQuickLAN + "; ip rule add pref 74 to 198.51.100.0/24 prohibit"},
			ways:  ways{"198.51.100.1": "Permission denied"}},
		"two VPNs": {steps: []string{tailscale + "ip route add 100.64.0.0/10 dev eth1 table 52", wgQuick + wgQuickLAN},
			ways: ways{"100.64.0.9 mark ETH1": "dev eth1", "100.64.0.9 mark ETH0": "dev eth0"}},
		"a VPN whose table comes next": {steps: []string{tailscale + "ip route add default dev vpn table 52",
			"ip rule add pref 5271 lookup 53; ip route add default dev vpn table 53"},
			ways: ways{reply + " mark ETH0": "dev eth0"}},
		"a VPN for workloads alone": {
			steps: []string{"ip route add default dev vpn table 7; ip rule add from 10.244.0.0/16 lookup 7"},
			ways:  ways{reply: "dev vpn", reply + " mark ETH0": "dev eth0"}},
		"the local table at the end": {steps: []string{tailscale + "ip rule add pref 32765 lookup local; ip rule del pref 0"},
			ways: ways{"10.244.1.1": "local ", "10.96.0.10": "src 10.96.0.10"}},
		"second card": {steps: []string{secondCard},
			ways: ways{reply: "dev eth0", reply + " mark ETH1": "dev eth1", "10.244.2.2 from 172.20.0.11": "dev nv-pods"}},
		"second card with exceptions": {steps: []string{secondCard + `ip route add 198.51.100.0/24 dev eth0
			ip rule add pref 999 from 172.20.0.11 lookup main suppress_prefixlength 0`},
			ways: ways{reply + " mark ETH1": "dev eth1", "198.51.100.1 mark ETH1": "dev eth0"}},
		"second card and wg-quick": {steps: []string{secondCard, wgQuick + wgQuickLAN},
			ways: ways{reply: "dev vpn", reply + " mark ETH0": "dev eth0", reply + " mark ETH1": "dev eth1"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newGuestNode(t)
			alone := n.ip("rule")
			for _, step := range tt.steps {
				n.shell("set -e; " + step)
				n.follow()
			}
			n.leaves(toFar, "dev nv-pods")
			n.leaves("10.244.1.2", "dev nn-pods")
			n.leaves("192.0.2.9 from 10.244.1.2 iif nn-pods mark NODE2", "dev nv-pods")
			for packet, want := range tt.ways {
				n.leaves(packet, want)
			}
			if found := n.ov.Overlaps(); len(found) != tt.overlaps || !n.ov.Status().Line().OK {
				t.Errorf("overlaps %v, status %+v", found, n.ov.Status().Line())
			}
			n.shell(`ip rule | grep -vE 'proto 78|^(0|3276[67]):' | tr -d : |
				while read -r pref rule; do ip rule del pref $pref $rule; done
				ip rule | grep ^0: || ip rule add pref 0 lookup local`)
			n.follow()
			sorted := func(s string) []string { return slices.Sorted(strings.Lines(s)) }
			if now := n.ip("rule"); !slices.Equal(sorted(now), sorted(alone)) {
				t.Errorf("after the others' rules are gone:\n%swant:\n%s", now, alone)
			}
		})
	}
}

func TestRuleWithoutRoomBeforeIt(t *testing.T) {
	n := newGuestNode(t)
	n.shell("ip rule add pref 2 not fwmark 51820 lookup 9")
	if n.follow(); !n.ov.Status().Line().OK {
		t.Fatalf("with an empty table: %+v", n.ov.Status().Line())
	}
	n.shell("ip route add 10.0.0.0/8 dev vpn table 9")
	n.follow()
	s := n.ov.Status().Line()
	if s.OK || !strings.Contains(s.Error, "rule 2 ") || !strings.Contains(s.Error, "10.0.0.0/8") {
		t.Fatalf("status %+v", s)
	}
	n.shell(s.Fix)
	if n.follow(); !n.ov.Status().Line().OK {
		t.Errorf("after %s: %+v", s.Fix, n.ov.Status().Line())
	}
	n.leaves(toFar, "dev nv-pods")
	n.leaves("10.9.0.1", "dev vpn")
	n.leaves("10.9.0.1 mark 51820", "dev eth0")
}

// A node behind a router is dead. The VPN is named only if it is the likely cause.
func TestNodeLostToVPN(t *testing.T) {
	for setUp, want := range map[string]string{
		wgQuick + wgQuickLAN: "0.0.0.0/0 in table 51820",
		tailscale + "ip route add 198.0.0.0/8 dev vpn table 52":                 "198.0.0.0/8 in table 52",
		tailscale + "ip route add 198.51.100.0/24 dev vpn table 52":             "",
		wgQuick + wgQuickLAN + "; ip route add 198.51.100.0/24 via 192.0.2.254": "",
	} {
		n := newGuestNode(t)
		n.c.view.Nodes = append(n.c.view.Nodes, node(id4, "node4", "198.51.100.4", lan2, "10.244.4.0/24"))
		n.shell(setUp)
		if n.follow(); !n.ov.Status().Line().OK {
			t.Errorf("%s: while it is alive: %+v", setUp, n.ov.Status().Line())
		}
		n.c.view.Nodes[2].State = state.Dead
		n.follow()
		s := n.ov.Status().Line()
		if s.OK != (want == "") || !strings.Contains(s.Error, want) {
			t.Fatalf("%s: status %+v, want %q", setUp, s, want)
		}
		if !s.OK {
			n.shell(strings.Split(s.Fix, "; or ")[0])
			if n.follow(); !n.ov.Status().Line().OK {
				t.Errorf("after %s: %+v", s.Fix, n.ov.Status().Line())
			}
			n.leaves("198.51.100.4", "dev eth0")
		}
	}
}

// IPv6 has rules of its own.
func TestRulesOfOthersIPv6(t *testing.T) {
	n := newGuestNode(t)
	dual(n.c.view)
	n.shell(`set -e; ip address add 2001:db8:1::11/64 dev eth1 nodad
		ip -6 route add default via 2001:db8:1::1 table 101; ip -6 rule add pref 1000 from 2001:db8:1::11 lookup 101
		ip -6 route add default dev vpn table 51820; ip -6 rule add not fwmark 51820 table 51820`)
	n.follow()
	n.leaves("fd00:10:244::202", "dev nv-pods")
	n.leaves("2001:db8:9::1", "dev vpn")
	n.leaves("2001:db8:9::1 mark ETH1", "dev eth1")
}

func TestMarkPool(t *testing.T) {
	p := markPool{mask: 0b10101, taken: map[uint32]string{0b1: "a node", 0b100: "a node", 0b101: "a node"}}
	var got []uint32
	for _, purpose := range []string{"a", "b", "c", "a"} {
		mark, _ := p.get(purpose)
		got = append(got, mark)
	}
	if got[0] != got[3] || !slices.Equal(slices.Sorted(slices.Values(got[:3])), []uint32{0b10000, 0b10001, 0b10100}) {
		t.Errorf("marks %b", got)
	}
	if mark, ok := p.get("d"); ok {
		t.Errorf("a full pool gave %b", mark)
	}
}
