package faults

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// explained is a fault, and the first line of `nodectl explain` for it.
type explained struct {
	fault           string
	where           string // of inject and undo; empty: the machine
	inject, undo    string // scripts
	from, to, first string // from is the workload client if empty; first is a pattern
	fix             string // a pattern
	guess           string // a pattern; if it is set, there must be no fix
}

// apply runs inject or undo, and waits until both nodes have applied the records that it wrote.
func (f explained) apply(s *scenario.Scenario, script string) {
	s.T().Helper()
	if script != "" {
		s.Shell(cmp.Or(f.where, scenario.Machine), script)
	}
	if strings.Contains(script, "nodectl") {
		s.Run(f.where, "nodectl wait --converged")
		s.Applied(1)
		s.Applied(2)
	}
}

func (f explained) command() string {
	return fmt.Sprintf("nodectl explain --from %s %s", cmp.Or(f.from, "client"), f.to)
}

// judge asks once, as an operator does.
func (f explained) judge(s *scenario.Scenario) {
	s.T().Helper()
	advice := `(fix|guess): `
	if f.guess != "" {
		advice = `guess: .*` + f.guess
	} else if f.fix != "" {
		advice = `fix: .*` + f.fix
	}
	want := regexp.MustCompile(`(?m)^\S+ to \S+: broken at ` + f.first + `(?s:.*)` + advice)
	out, err := s.Exec("node1", f.command())
	if err == nil || !want.MatchString(out) || f.guess != "" && strings.Contains(out, "fix: ") {
		s.T().Errorf("%s: want exit status 1 and %s, got %v:\n%s", f.fault, want, err, out)
	}
}

// chain is a script for a firewall with one rule. prefix is empty, or enters a namespace.
func chain(prefix, hook, rule string) string {
	return fmt.Sprintf("%snft 'table inet other { chain in_%s { type filter hook %[2]s priority 0; %s; }; }'", prefix, hook, rule)
}

// rawChain is a script for a rule that comes before connection tracking.
func rawChain(rule string) string {
	return fmt.Sprintf("nft 'table inet other { chain raw { type filter hook prerouting priority -300; %s; }; }'", rule)
}

func policyOf(text string) string {
	return fmt.Sprintf("printf 'policy closed {\n%s\n}\n' | nodectl policy add -f -", text)
}

const (
	inWeb, inClient = "ip netns exec web1 ", "ip netns exec client "
	noChain         = "nft delete table inet other"
	noPolicy        = "nodectl policy rm closed"
	connects        = `: it connects, but no data came back: ` // the best verdict for a server that waits for a request
)

// The client is on node1. The only backend of the service web is web1 on node2, which has 10.244.2.10.
var explainedFaults = []explained{
	{fault: "a typing error", to: "wbe:80", first: `name: wbe has no address`, fix: `did you mean web\?`},
	{fault: "another namespace", to: "shop:80", first: `name: there is no shop in namespace default`, fix: `shop\.apps`},
	{fault: "a firewall drops DNS", where: "node1", inject: chain("", "input", "udp dport 53 drop"), undo: noChain,
		to: "web:80", first: `resolver: no response from 10\.96\.0\.10: chain inet other in_input on node1`},
	{fault: "a port that the service lacks", to: "web:81", first: `service: .* has no port 81/tcp`, fix: `80/tcp`},
	{fault: "a selector without a match", to: "shop.apps:80", first: `service: .* no workload in namespace apps has app=web`},
	{fault: "the health check fails", to: "ill:80", first: `backend: none is ready: web1 \(.*refused`},
	{fault: "the last backend is drained", where: "node1", inject: "nodectl service drain web web1 --detach",
		undo: "nodectl service drain web web1 --undo", to: "web:80", first: `backend: none is ready: web1 \(.*drain`},
	{fault: "a policy of the target", where: "node1", inject: policyOf("select app=web\ningress {\nfrom labels app=db\n}"),
		undo: noPolicy, to: "web:80", first: `policy: the ingress of web1\.default is limited by closed\.default`},
	{fault: "a policy of the client", where: "node1", inject: policyOf("select app=client\negress {\nto labels app=db\n}"),
		undo: noPolicy, to: "10.96.1.1:80", first: `policy: the egress of client\.default is limited by closed\.default`},
	{fault: "networks that are not peers", from: "apart", to: "10.244.2.10:80", first: `network: .* are not peers`},
	{fault: "nothing listens", to: "wrong:80", first: `listener on node2: nothing listens on port 8080/tcp in web1`, fix: `open there: 80`},
	{fault: "the server listens on loopback", to: "web1:53", first: `listener on node2: .* only on 127\.0\.0\.1:53`},
	{fault: "a firewall in the target", inject: chain(inWeb, "input", "tcp dport 80 drop"), undo: inWeb + noChain,
		to: "web:80", first: `firewall on node2: chain inet other in_input inside web1`, fix: `tcp dport 80 accept`},
	{fault: "a firewall on the target's node", where: "node2", inject: chain("", "forward", "tcp dport 80 drop"), undo: noChain,
		to: "web:80", first: `firewall on node2: chain inet other in_forward on node2 .* names handle 2 in`},
	{fault: "a firewall on the client's node", where: "node1", inject: chain("", "forward", "tcp dport 80 reject"), undo: noChain,
		to: "web:80", first: `firewall: chain inet other in_forward on node1`},
	{fault: "a firewall in the client", inject: chain(inClient, "output", "tcp dport 80 reject"), undo: inClient + noChain,
		to: "web:80", first: `firewall: chain inet other in_output inside client`},
	{fault: "a firewall before a port of the host", where: "node1", inject: chain("", "input", "tcp dport 8000 reject"),
		undo: noChain, to: "192.168.1.11:8000", first: `firewall: chain inet other in_input on node1`,
		fix: `saddr 10\.244\.1\.10 tcp dport 8000 accept`},
	{fault: "another route to the target", where: "node1", inject: "ip route add 10.244.2.10 via 192.168.1.1",
		undo: "ip route del 10.244.2.10", to: "web:80", first: `way: .* via 192\.168\.1\.1 dev eth0`},
	{fault: "another route for the replies", where: "node2", inject: "ip route add 10.244.1.10 via 192.168.1.1",
		undo: "ip route del 10.244.1.10", to: "web:80", first: `way back on node2: .* via 192\.168\.1\.1 dev eth0`},
	{fault: "the client has no default route", inject: "ip -n client route del default",
		undo: "ip -n client route add default via 10.244.1.1", to: "web:80", first: `client: inside: the route to 0\.0\.0\.0/0 is missing`, fix: `0\.0\.0\.0/0 via`},
	{fault: "the target has no address", inject: "ip -n web1 addr flush dev eth0",
		undo: "ip -n web1 addr add 10.244.2.10/24 dev eth0; ip -n web1 route add default via 10.244.2.1",
		to:   "web:80", first: `workload on node2: inside: eth0 lacks the address 10\.244\.2\.10/24`, fix: `addr add 10\.244\.2\.10`},
	{fault: "a dead gateway in the client", inject: "ip -n client route add 10.96.1.1 via 10.244.1.99",
		undo: "ip -n client route del 10.96.1.1", to: "web:80", first: `route: client\.default routes .* via 10\.244\.1\.99`},
	{fault: "the target has no return path", inject: "ip -n web1 route add blackhole 10.244.1.0/24",
		undo: "ip -n web1 route del 10.244.1.0/24", to: "web:80", first: `route on node2: web1\.default has no usable route`},
	{fault: "the client does not use DNS", inject: "echo hosts: files >" + clientEtc + "nsswitch.conf",
		undo: "rm " + clientEtc + "nsswitch.conf", to: "web:80", first: `resolver: .*nsswitch\.conf`},
	{fault: "one of two backends does not listen", to: "both:80", first: `listener on node2: nothing listens .* in idle`},
	{fault: "the tunnel's port is closed", where: "node2", inject: chain("", "input", "udp dport 4789 drop"), undo: noChain,
		to: "web:80", first: `way: the client's packets leave node1 and do not arrive at node2; they are sent by nv-pods`},
	{fault: "a NOTRACK rule", where: "node1", inject: rawChain("tcp dport 80 notrack"), undo: noChain,
		to: "web:80", first: `nat: node1 does not translate 10\.96\.1\.1:80: a NOTRACK rule .* handle 2 in .* other raw`},
	{fault: "a NOTRACK rule of iptables", where: "node1", undo: "nft delete table ip raw",
		inject: "iptables-nft -t raw -A PREROUTING -d 10.96.1.1 -j CT --notrack",
		to:     "web:80", first: `nat: node1 does not translate .* ip raw PREROUTING`},
	{fault: "a NOTRACK rule for replies", where: "node1", inject: rawChain("tcp sport 80 notrack"), undo: noChain,
		to: "web:80", first: `nat: node1 does not translate the replies back .* handle 2 in`},
	{fault: "a NOTRACK rule before a published port", where: "node2", inject: rawChain("tcp dport 8080 notrack"),
		undo: noChain, from: "node1", to: "192.168.1.12:8080",
		first: `nat on node2: node2 does not translate 192\.168\.1\.12:8080: a NOTRACK rule`},
	{fault: "another program's DNAT", where: "node1", undo: noChain, to: "web:80",
		inject: "nft 'table inet other { chain n { type nat hook prerouting priority -110; " +
			"ip daddr 10.96.1.1 dnat ip to 192.168.1.99; }; }'",
		first: `nat: node1 routes the client's packets to 192\.168\.1\.99:80, not to 10\.244\.2\.10:80`, guess: `NAT rule`},
}

// TestSystemExplain injects one fault after the other, and `nodectl explain --from` has to name each.
func TestSystemExplain(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned + "network other 10.50.0.0/16\n"})
	s.Workload(1, "client", "--network pods --ip 10.244.1.10 --label app=client")
	s.Workload(1, "apart", "--network other")
	web := s.Workload(2, "web1", "--network pods --ip 10.244.2.10 --label app=web --label both=yes")
	s.Workload(2, "idle", "--network pods --label both=yes")
	web.Serve(80)
	web.Start("nodectl lab upstream --listen 127.0.0.1")
	s.Serve("node1", "host", 8000)
	s.Shell("node1", `
		nodectl service add web --vip 10.96.1.1 --port 80 --select app=web
		nodectl service add shop.apps --port 80 --select app=web
		nodectl service add wrong --port 80:8080 --select app=web
		nodectl service add both --port 80 --select both=yes
		nodectl service add ill --port 80 --select app=web --check tcp --check-port 81 --check-interval 1s --check-timeout 1s`)
	s.Run("node2", "nodectl publish add 8080 web1:80")
	s.Until("node1", "nodectl service show ill", `refused`)

	s.Want(s.Fail("node1", "nodectl explain service ill"), `^service +FAIL .*\[service-down\]`)

	works := func(where, args string) {
		t.Helper()
		s.Until(where, "nodectl explain "+args, connects) // with exit status 0, so no line has failed
	}
	works("node1", "--from client web:80")
	works("node2", "--from client web1:80") // asked on another node than the client's
	works("node1", "10.96.1.1:80")
	works("node1", "--from node2 10.96.1.1:80")
	s.Want(s.Run("node1", "nodectl explain web:80"), `: it connects, but the host does not resolve web to 10\.96\.1\.1`)
	works("node1", "--from client 192.168.1.11:8000")
	works("node1", "--from client 192.168.1.12:8080")
	s.Until("node1", "nodectl explain --from client 10.96.0.10:53/udp", `replies were not tried$`, `^connection +ok`)
	s.Until("node1", "nodectl explain --from 192.168.1.3 node2:8080", `^published +ok`, `^connection +skip`)
	for _, thing := range []string{"node1", "node node2", "pods", "network other", "web.default.svc.cluster.local"} {
		s.Until("node1", "nodectl explain "+thing, ` ok `)
	}

	for _, f := range explainedFaults {
		f.apply(s, f.inject)
		f.judge(s)
		if f.undo != "" {
			f.apply(s, f.undo)
			works("node1", "--from client web:80")
		}
	}
	for _, where := range []string{"node1", "node2"} {
		s.Gone(where, "nft list tables", "follow")
	}
	s.Gone(scenario.Machine, inWeb+"nft list tables", "follow")

	s.Run("node1", "nodectl node drain node2 --detach")
	s.Until("node1", "nodectl explain --from client web:80", connects, `^peer .* is alive and drained`,
		`^backend .*node2 is drained, and runs web1\.default \(still used`)

	if err := s.Lab.Kill(t.Context(), "node2", unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	s.Run("node2", "ip link set eth0 down")
	s.Until("node1", "nodectl peers", `node2 .*dead`)
	explained{fault: "the target's node is dead", to: "web1:80", first: `peer: node2 .* is dead`}.judge(s)
	s.Want(s.Fail("node1", "nodectl explain node node2"), `^peer +FAIL .*\[peer-down\]`) // as in status
}
