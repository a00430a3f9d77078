package faults

import (
	"encoding/json"
	"net"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const dualStack = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    block 24
    pin 10.244.{$NODENET_INDEX}.0/24
}
services 10.96.0.0/12 fd00:10:96::/108
`

// The service web has the backend web1, and three has two more. All are on node2.
var partialFaults = []explained{
	{fault: "only IPv6 is dropped", inject: chain(inWeb, "input", "meta nfproto ipv6 tcp dport 80 drop"),
		undo: inWeb + noChain, to: "web:80",
		first: `firewall on node2: .* names handle 2 in .*\(12 of 25 attempts succeed, 0 of 13 to \[fd00:10:96:`},
	{fault: "one of three backends refuses", inject: chain(inWeb, "input", "tcp dport 80 reject with tcp reset"),
		undo: inWeb + noChain, to: "three:80", first: `firewall on node2: .* inside web1.* 0 of 13 to 10\.244\.2\.10:80`},
	{fault: "every second source port is refused", where: "node2",
		inject: chain("", "forward", "tcp dport 80 tcp sport & 1 == 1 reject with tcp reset"), undo: noChain,
		to: "10.244.2.10:80", first: `(firewall on node2|connection): .*\(6 of 12 attempts succeed\)`},
	{fault: "a routing rule", where: "node2", inject: "ip rule add pref 5 from 10.244.1.10 prohibit", undo: "ip rule del pref 5",
		to: "10.244.2.10:80", first: `routing on node2: .* iif nv-pods. fails with "permission denied"`, guess: `ip rule`},
	{fault: "a wrong MAC for the gateway", inject: "ip -n client neigh replace 10.244.1.1 lladdr 02:00:00:00:00:99 dev eth0",
		undo: "ip -n client neigh del 10.244.1.1 dev eth0", to: "10.244.2.10:80",
		first: `neighbour: client\.default has the MAC 02:00:00:00:00:99`, fix: `ip neigh del 10\.244\.1\.1`},
}

// These take seconds each.
var slowPartialFaults = []explained{
	{fault: "a rule of the bridge", where: "node1",
		inject: "nft 'table bridge other { chain in { type filter hook input priority 0; tcp dport 80 drop; }; }'",
		undo:   "nft delete table bridge other", to: "10.244.2.10:80", first: `firewall: chain bridge other in on node1`},
	{fault: "another route to the client", where: "node1", inject: "ip route add 10.244.1.10 via 192.168.1.1",
		undo: "ip route del 10.244.1.10", to: "10.244.2.10:80", first: `way back: .* via 192\.168\.1\.1`, fix: `ip route del`},
	{fault: "the reverse path filter", from: "node1", to: "10.244.2.10:80",
		inject: "ip -n web1 link add tun0 up type veth peer tun1; ip -n web1 link set tun1 up\n" +
			"ip -n web1 route add 10.244.1.1 dev tun0; " + inWeb + "sysctl -w net.ipv4.conf.all.rp_filter=1",
		undo:  "ip -n web1 link del tun0; " + inWeb + "sysctl -w net.ipv4.conf.all.rp_filter=0",
		first: `routing on node2: .* rp_filter is strict, and the return path uses tun0`, fix: `rp_filter`},
	{fault: "an IPsec policy", inject: "ip -n web1 xfrm policy add src 10.244.1.10 dir in action block",
		undo: "ip -n web1 xfrm policy flush", to: "10.244.2.10:80",
		first: `connection: .* arrive at web1\.default, which sends no reply`, guess: `IPsec`},
}

// TestSystemExplainPartial has faults that spare some addresses, backends or connections, or that only the kernel can name.
func TestSystemExplainPartial(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: dualStack})
	s.Workload(1, "client", "--ip 10.244.1.10")
	web := s.Workload(2, "web1", "--ip 10.244.2.10 --label app=web --label three=yes")
	web.Serve(80)
	s.Workload(2, "web2", "--label three=yes").Serve(80)
	s.Workload(2, "web3", "--label three=yes").Serve(80)
	s.Shell("node1", `
		nodectl service add web --port 80 --select app=web
		nodectl service add three --port 80 --select three=yes`)
	s.Until("node1", "nodectl explain --from client three:80", connects+`96 of 96 attempts succeed, to 8 addresses`)

	var got api.Trail
	must(t, json.Unmarshal([]byte(s.Run("node2", "nodectl explain --from client 10.244.2.10:80 -o json")), &got))
	want := []api.Attempts{{To: netip.MustParseAddrPort("10.244.2.10:80"), Backend: "web1.default", Tried: 12, Succeeded: 12}}
	if diff := cmp.Diff(want, got.Attempts, cmpopts.EquateComparable(netip.AddrPort{})); diff != "" {
		t.Errorf("attempts (-want +got):\n%s", diff)
	}

	// Podman's default routes have a metric.
	s.Shell(scenario.Machine, "ip -n client route del default; ip -n client route add default via 10.244.1.1 metric 100")
	s.Want(s.Run("node1", "nodectl explain --from client 10.244.2.10:80"), `^client +ok`)

	var only4 net.Listener
	must(t, web.Do(func() (err error) { only4, err = net.Listen("tcp4", ":81"); return err }))
	defer only4.Close()
	go func() {
		for c, err := only4.Accept(); err == nil; c, err = only4.Accept() {
			_, _ = c.Write([]byte("hello\n")) // the client may be gone
			c.Close()
		}
	}()
	s.Want(s.Run("node1", "nodectl explain --from client web1:81"), `: it connects, but only by IPv4: .* 0\.0\.0\.0:81`)

	judge := func(faults []explained) {
		for _, f := range faults {
			f.apply(s, f.inject)
			f.judge(s)
			f.apply(s, f.undo)
		}
	}
	judge(partialFaults)
	t.Run("slow", func(*testing.T) { judge(slowPartialFaults) })
	s.Gone("node1", "nft list tables", "follow")
}
