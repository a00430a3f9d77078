package policy

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/access"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const closedNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
}
network vault 10.245.0.0/16 fd00:10:245::/112 {
    pin 10.245.{$NODENET_INDEX}.0/24
    internal
}
services 10.96.0.0/12 fd00:10:96::/108
. {
    cluster cluster.local
    forward . /etc/resolv.conf
    cache
}
.:5300 {
    bind ::
    cluster cluster.local
    forward . /etc/resolv.conf
    cache
}
`

// visitor is a machine on a link of its own, with node1 as its router. Its addresses end in 50, and node1's in 1.
type visitor struct {
	link   string
	kind   access.Client
	v4, v6 string
	setUp  string // a further command for node1
}

// vm is the machine that the others try to reach through node1.
var vm = visitor{link: "vm", v4: "192.168.56.", v6: "fd56::"}

// becomeRouter is what Docker and libvirt do at their start.
const becomeRouter = "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.default.forwarding=1"

var visitors = []visitor{
	{link: "office", kind: access.LAN, v4: "192.168.2.", v6: "fd02::"},
	{link: "wan", kind: access.Neighbor, v4: "198.51.100.", v6: "2001:db8:3::"},
	{link: "provider", kind: access.Neighbor, v4: "10.19.0.", v6: "fd19::", setUp: "ip address add 203.0.113.77/32 dev provider"},
	{link: "docker0", kind: access.Container, v4: "172.17.0.", v6: "fd17::",
		setUp: `nft 'table inet docker { chain post { type nat hook postrouting priority 100; iifname docker0 masquerade; }; }'`},
	{link: "admins", kind: access.Trusted, v4: "192.168.3.", v6: "fd03::",
		setUp: "nodectl trust add 192.168.3.0/24; nodectl trust add fd03::/64"},
	{link: "guests", kind: access.Denied, v4: "192.168.4.", v6: "fd04::", setUp: "nodectl trust deny 192.168.4.0/24"},
}

var closedTargets = []struct {
	kind   access.Target
	v4, v6 string
}{
	{access.Workloads, "10.244.1.5:80", "[fd00:10:244::105]:80"},
	{access.Workloads, "10.244.2.5:80", "[fd00:10:244::205]:80"},
	{access.Workloads, "10.96.0.30:80", "[fd00:10:96::1e]:80"},
	{access.Internal, "10.245.1.5:80", "[fd00:10:245::105]:80"},
	{access.Internal, "10.245.2.5:80", "[fd00:10:245::205]:80"},
	{access.Internal, "10.96.0.31:80", "[fd00:10:96::1f]:80"},
	{access.Transit, "192.168.56.50:80", "[fd56::50]:80"},
}

// addrs returns the addresses on the link that end in a number.
func (v visitor) addrs(last string) [2]netip.Addr {
	return [2]netip.Addr{netip.MustParseAddr(v.v4 + last), netip.MustParseAddr(v.v6 + last)}
}

func (v visitor) plug(s *scenario.Scenario) {
	s.Netns(v.link)
	s.Shell("node1", fmt.Sprintf(`link=%s v4=%s v6=%s
		ip link add $link up type veth peer name eth0 netns $link; ip -n $link link set eth0 up; ip -n $link link set lo up
		ip address add ${v4}1/24 dev $link; ip address add ${v6}1/64 dev $link nodad
		ip -n $link address add ${v4}50/24 dev eth0; ip -n $link address add ${v6}50/64 dev eth0 nodad
		ip -n $link route add default via ${v4}1; ip -n $link route add default via ${v6}1
		`, v.link, v.v4, v.v6)+v.setUp)
}

// closedLab has two nodes with a target of each kind, and the visitors.
func closedLab(t *testing.T) *prober {
	t.Helper()
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: closedNodefile})
	for _, v := range append([]visitor{vm}, visitors...) {
		v.plug(s)
	}
	s.Existing("vm").Serve(80)
	for node := 1; node <= 2; node++ {
		s.Workload(node, fmt.Sprint("web", node), fmt.Sprintf("--network pods --ip 10.244.%d.5 --label app=web%[1]d", node)).Serve(80)
		s.Workload(node, fmt.Sprint("db", node), fmt.Sprintf("--network vault --ip 10.245.%d.5 --label app=db%[1]d", node)).Serve(80)
	}
	s.Shell("node1", `nodectl service add web --vip 10.96.0.30 --port 80 --node-port 30080 --select app=web2
		nodectl service add db --vip 10.96.0.31 --port 80 --select app=db2
		nodectl ingress add `+privateHost+` web --private --allow-http
		nodectl ingress add `+publicHost+` web --allow-http`)
	for _, to := range []string{"10.245.2.5", "10.96.0.31"} { // the control: the closed targets do respond
		s.Until(scenario.Machine, "ip netns exec db1 curl -sf -m 2 http://"+to+"/")
	}
	s.Until("node1", "curl -sf -m 2 http://192.168.56.50/")
	return newProber(s)
}

// TestClosedByDefault: real packets of each kind of outside client get what access.Decide says.
func TestClosedByDefault(t *testing.T) {
	p := closedLab(t)
	s := p.s
	byKind := func(v visitor, _ netip.Addr, kind access.Target) access.Verdict {
		return access.Decide(v.kind, kind, access.Settings{})
	}
	holds := func(when string, cells func(visitor) []cell) {
		s.Eventually("the table holds "+when, soon, func() error { return p.compare(visitors, cells, byKind) })
	}

	s.Eventually("status names a client that has only asked DNS", soon, func() error {
		ask := resolve("udp", "example.com.")
		_ = s.Existing("provider").Do(func() error { return ask(netip.MustParseAddrPort("192.168.1.11:53")) })
		if out, _ := s.Try("node1", "nodectl status"); !strings.Contains(out, "nodectl trust add 10.19.0.50") {
			return errors.New(out)
		}
		return nil
	})
	holds("by default", p.allCells)
	s.Until("node1", "nodectl status", `192\.168\.2\.50 was refused`, `nodectl trust add 192\.168\.2\.50`)
	s.Reject(s.Run("node1", "nodectl status"), `198\.51\.100\.50`, `192\.168\.4\.50`)
	s.Want(s.Fail("node1", "nodectl policy test --from 172.17.0.50 --to web1:80"), "denied", "Docker's own networks")

	s.Shell("node1", "nft delete table inet nodenet")
	holds("after a firewall's reload", p.allCells)
	s.Run(scenario.Machine, "nodectl lab kill node1")
	holds("while the daemon is stopped", p.kernelCells)
	s.Shell("node1", "nft delete table inet nodenet; nft delete table bridge nodenet")
	s.Run(scenario.Machine, "nodectl lab start node1")
	holds("after a start without rules", p.allCells)
}

// TestRefusalsAreExplained: explain and policy test name the refusals of TestClosedByDefault.
func TestRefusalsAreExplained(t *testing.T) {
	s := closedLab(t).s
	s.Shell("node1", "nodectl publish add 192.168.2.1:8081 10.244.1.5:80; nodectl publish add 8082 10.245.1.5:80")
	s.Until(scenario.Machine, "ip netns exec office curl -sf -m 2 http://192.168.2.1:8081/")
	s.Run("node1", "nodectl ingress add 192.168.1.11 web --private --allow-http")
	for question, cause := range map[string]string{
		"http://192.168.1.11/ --from 198.51.100.50": "broken at trust: .* no private routes",
		"192.168.1.11:53/udp --from 192.168.4.50":   "broken at trust: .* no DNS",
		"192.168.2.1:8081 --from 198.51.100.50":     "broken at trust: .* does not reach",
		"192.168.56.50:80 --from 192.168.2.50":      "broken at trust: .* forwards nothing",
		"192.168.1.11:8082 --from 192.168.2.50":     "broken at network: network vault is internal",
		"10.96.0.31:80 --from 192.168.2.50":         "broken at network: network vault is internal",
		"203.0.113.10:80 --from db1":                "attach the client",
	} {
		out := s.Fail("node1", "nodectl explain "+question)
		s.Want(out, cause)
		s.Reject(out, "the policies allow it", "make their networks peers")
	}
	for _, question := range []string{"http://192.168.1.11/", "192.168.1.11:53/udp", "192.168.2.1:8081"} {
		s.Want(s.Run("node1", "nodectl explain --from 192.168.2.50 "+question), "nothing is broken")
	}
	for _, question := range []string{"192.168.2.50 --to 192.168.56.50:80", "198.51.100.50 --to 192.168.2.1:8081",
		"192.168.2.50 --to 192.168.1.11:8082"} {
		out := s.Fail("node1", "nodectl policy test --from "+question)
		s.Want(out, "tcp  denied", "trust +denied")
		s.Reject(out, "DIFFERS")
	}
	s.Want(s.Run("node1", "nodectl policy test --from 192.168.2.50 --to web1:80"), "allowed, only as published")
	for _, address := range []string{"10.244.1.5", "10.96.0.30"} {
		s.Want(s.Fail("node1", "nodectl policy test --from 192.168.2.50 --to "+address+":80"), "tcp  denied", "does not trust")
	}

	s.Shell("node1", "nodectl trust add 192.168.2.50 --on node1; nodectl wait --converged")
	s.Until(scenario.Machine, "ip netns exec office curl -sf -m 2 http://10.244.2.5/")
	s.Reject(s.Run("node1", "nodectl policy test --from 192.168.2.50 --to 10.244.2.5:80"), "does not trust")
	s.Want(s.Run("node1", "nodectl explain --from 192.168.2.50 10.244.2.5:80"), "nothing is broken")
}

// TestContainerIsJudgedAtHome: its own node decides on a container, although the target's node has the same subnet.
func TestContainerIsJudgedAtHome(t *testing.T) {
	s := closedLab(t).s
	s.Shell("node2", "ip link add docker0 up type bridge; ip address add 172.17.0.1/24 dev docker0")
	const (
		request = "ip netns exec docker0 curl -sf -m 1 http://10.244.2.5/"
		test    = "nodectl policy test --from 172.17.0.50 --to 10.244.2.5:80"
		explain = "nodectl explain --from 172.17.0.50 10.244.2.5:80"
	)
	s.Shell("node2", "nodectl trust add 172.17.0.0/24 --on node2; nodectl wait --converged")
	s.Fail(scenario.Machine, request)
	s.Want(s.Fail("node1", test), "tcp  denied", "node1 does not trust")
	advice := s.Match(s.Fail("node1", explain), "`(nodectl trust add 172.17.0.0/24 --on node1)`")

	s.Shell("node2", "nodectl trust rm 172.17.0.0/24 --on node2; "+advice+"; nodectl wait --converged")
	s.Until(scenario.Machine, request)
	s.Reject(s.Run("node1", test), "does not trust")
	s.Want(s.Run("node1", explain), "nothing is broken")
	s.Reject(s.Fail("node1", "nodectl policy test --from 172.17.0.50 --to 10.245.2.5:80"), "DIFFERS")

	s.Shell("node1", `printf 'policy web {\nselect app=web2\ningress {\nfrom prefix 172.17.0.0/24\n}\n}\n' | nodectl policy add -f -
		nodectl wait --converged`)
	s.Fail(scenario.Machine, request)
	s.Reject(s.Fail("node1", test), "DIFFERS")
}

// TestErrorsAreNoClients: a router that routes the VIPs to a node also returns errors for late packets from them.
func TestErrorsAreNoClients(t *testing.T) {
	s := closedLab(t).s
	s.Run(scenario.Machine, "ip -n office address add 192.168.2.51/24 dev eth0")
	if err := s.Existing("office").Do(func() error { return sendUnreachable("192.168.2.51", "10.96.0.30") }); err != nil {
		t.Fatal(err)
	}
	s.Fail(scenario.Machine, "ip netns exec office curl -sf -m 1 http://10.96.0.30/")
	s.Until("node1", "nodectl status", `192\.168\.2\.50 was refused`)
	s.Reject(s.Run("node1", "nodectl status"), `192\.168\.2\.51`)
}

// TestMasqueradedContainer: another node tells a container from the host whose address it has.
func TestMasqueradedContainer(t *testing.T) {
	p := closedLab(t)
	s := p.s
	s.Shell("node1", becomeRouter+"; ip address add fd01::11/64 dev eth0 nodad")
	s.Run("node2", "ip address add fd01::12/64 dev eth0 nodad")
	atNode2 := func(visitor) []cell {
		return slices.Concat(dnsCells(netip.MustParseAddrPort("192.168.1.12:53")),
			serverCells(netip.MustParseAddr("192.168.1.12")), serverCells(netip.MustParseAddr("fd01::12")))
	}
	holds := func(v visitor) {
		s.Eventually(fmt.Sprint(v.link, " is of kind ", v.kind), soon, func() error {
			return p.compare([]visitor{v}, atNode2, func(_ visitor, _ netip.Addr, kind access.Target) access.Verdict {
				return access.Decide(v.kind, kind, access.Settings{})
			})
		})
	}
	holds(visitor{link: nodeNetns(s, 1), kind: access.Node})
	holds(visitor{link: "docker0", kind: access.Container})
	s.Shell("node1", "nodectl trust add 172.17.0.0/24 --on node1; nodectl trust add fd17::/64 --on node1")
	holds(visitor{link: "docker0", kind: access.Trusted})
}

func nodeNetns(s *scenario.Scenario, node int) string { return filepath.Base(s.Lab.Node(node).Netns) }
