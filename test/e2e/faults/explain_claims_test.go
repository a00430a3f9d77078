package faults

import (
	"io"
	"net"
	"regexp"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// The ports of TestSystemExplainClaims. Each is served in web1 and web2 on node2, in the client, and in other.
const (
	greets    = 7001 // sends a line, and reads to the end
	waits     = 7002 // reads to the end
	neverRead = 7003
	resets    = 7004
	oneCloses = 7005 // closes at once in web2, and greets elsewhere
)

// dnatTo is a script for a NAT rule that comes before those of nodenet.
func dnatTo(prefix, hook, match, to string) string {
	return prefix + "nft 'table inet other { chain n { type nat hook " + hook + " priority -110; " +
		match + " dnat ip to " + to + "; }; }'"
}

// With each of these, the handshake succeeds or another machine than the backend responds.
var deceptiveFaults = []explained{
	{fault: "a zero window", inject: chain(inWeb, "output", "tcp sport 7002 tcp window set 0"), undo: inWeb + noChain,
		to: "web:7002", first: `window: .* window stays zero`, guess: `rewrites`},
	{fault: "a zero window before a request", inject: chain(inWeb, "output", "tcp sport 7002 tcp window set 0"),
		undo: inWeb + noChain, to: "http://web:7002/", first: `window: `, guess: `rewrites`},
	{fault: "only the handshake passes", inject: chain(inWeb, "input", "tcp dport 7002 tcp flags != syn drop"),
		undo: inWeb + noChain, to: "web:7002", first: `connection: .* nothing after the handshake`, guess: `firewall`},
	{fault: "the server resets", to: "web:7004", first: `server: .* resets it at once`, guess: `firewall`},
	{fault: "one of two backends closes", to: "both:7005", first: `server: \S+ \(web2\.default\) .* closes it at once`},
	{fault: "the VIP on the client's loopback, with a server", inject: "ip -n client addr add 10.96.1.1/32 dev lo",
		undo: "ip -n client addr del 10.96.1.1/32 dev lo", to: "web:7001",
		first: `route: 10\.96\.1\.1 is a local address of client\.default`, fix: `table local`},
	{fault: "the VIP on the client's loopback, without one", inject: "ip -n client addr add 10.96.1.1/32 dev lo",
		undo: "ip -n client addr del 10.96.1.1/32 dev lo", to: "web:80",
		first: `route: 10\.96\.1\.1 is a local address of client\.default`, fix: `table local`},
	{fault: "the VIP on the client's loopback, by UDP", inject: "ip -n client addr add 10.96.1.1/32 dev lo",
		undo: "ip -n client addr del 10.96.1.1/32 dev lo", to: "web:7001/udp", first: `route: .* local address`},
	{fault: "the client's node sends the VIP elsewhere", where: "node1", undo: noChain, to: "web:7001",
		inject: dnatTo("", "prerouting", "ip daddr 10.96.1.1", "10.244.2.12"),
		first:  `nat: node1 routes the client's packets to 10\.244\.2\.12:7001`, guess: `NAT rule`},
	{fault: "a backend's node sends its address elsewhere", where: "node2", undo: noChain, to: "both:7001",
		inject: dnatTo("", "prerouting", "ip daddr 10.244.2.11", "10.244.2.12"),
		first:  `nat: node2 routes the client's packets to 10\.244\.2\.12:7001`, guess: `NAT rule`},
	{fault: "large pings are filtered", inject: chain(inWeb, "input", "ip protocol icmp meta length > 500 drop"),
		undo: inWeb + noChain, to: "web:7001", first: `mtu: small packets reach`, guess: `large pings`},
	{fault: "a server that never reads the request", to: "http://web:7003/",
		first: `request: no response`, guess: `hangs`},
	{fault: "a port without TLS or HTTP", to: "https://web:7001/", first: `tls: .* does not speak TLS`, guess: `port`},
}

// TestSystemExplainClaims checks that verdicts and advice claim no more than was observed.
func TestSystemExplainClaims(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	s.Workload(1, "client", "--ip 10.244.1.10")
	s.Workload(2, "web1", "--ip 10.244.2.10 --label app=web --label both=yes").Serve(80)
	s.Workload(2, "web2", "--ip 10.244.2.11 --label both=yes")
	s.Workload(2, "other", "--ip 10.244.2.12")
	for _, name := range []string{"client", "web1", "web2", "other"} {
		serveClaims(t, name)
	}
	s.Shell("node1", `
		nodectl service add web --vip 10.96.1.1 --port 80 --port 7001-7005 --port 7001/udp --select app=web
		nodectl service add both --port 7001-7005 --select both=yes`)
	s.Until("node1", "nodectl explain --from client both:7001", `: it works: 36 of 36 attempts succeed`)

	for _, f := range deceptiveFaults {
		f.apply(s, f.inject)
		f.judge(s)
		f.apply(s, f.undo)
	}

	const noData = `it connects, but no data came back: 12 of 12 attempts succeed`
	for _, f := range []explained{
		{fault: "a greeting", to: "web:7001",
			first: `it works: 12 of 12 attempts succeed, and data came back; no request was sent$`},
		{fault: "a reply by UDP", to: "web:7001/udp", first: `it works: `},
		{fault: "the client is the backend", from: "web1", to: "web:7001", first: `it works: `},
		{fault: "a server that waits for a request", to: "web:7002", first: noData},
		{fault: "a server that never reads", to: "web:7003", first: noData},
		{fault: "every second flow loses its data", to: "web:7001", undo: inWeb + noChain,
			inject: chain(inWeb, "output", "tcp sport 7001 tcp dport & 1 == 1 tcp dport < 61000 tcp flags psh drop"),
			first:  `it connects, but data came back on only 6 of 12`},
		{fault: "a proxy inside the client", to: "web:7001", undo: inClient + noChain,
			inject: dnatTo(inClient, "output", "ip daddr 10.96.1.1", "10.244.1.10"),
			first:  `it connects, but the connection to 10\.96\.1\.1:7001 ends in client\.default`},
		{fault: "no pings", inject: chain(inWeb, "input", "ip protocol icmp drop"), undo: inWeb + noChain,
			to: "web:7001", first: `it works: .*; large packets were not tried$`},
	} {
		f.apply(s, f.inject)
		out, err := s.Exec("node1", f.command())
		if err != nil || !regexp.MustCompile(`(?m)^\S+ to \S+: `+f.first).MatchString(out) {
			t.Errorf("%s: want exit status 0 and %s, got %v:\n%s", f.fault, f.first, err, out)
		}
		f.apply(s, f.undo)
	}
	s.Gone(scenario.Machine, inWeb+"nft list tables", "follow")
}

func serveClaims(t *testing.T, workload string) {
	drain := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) } // any end will do
	greet := func(c net.Conn) {
		_, _ = io.WriteString(c, "220 ready\r\n") // the client may be gone
		drain(c)
	}
	servers := map[int]func(net.Conn){
		greets:    greet,
		waits:     drain,
		neverRead: func(net.Conn) { <-t.Context().Done() },
		resets:    func(c net.Conn) { _ = c.(*net.TCPConn).SetLinger(0) },
		oneCloses: greet,
	}
	if workload == "web2" {
		servers[oneCloses] = func(net.Conn) {}
	}
	for port, serve := range servers {
		answerWith(t, "/run/netns/"+workload, port, serve, func(net.Addr, []byte) []byte { return []byte("?") })
	}
}
