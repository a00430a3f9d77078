package hostfw

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/needs"
)

// TestArrivals: packets that another firewall drops are found, and they pass after the fix.
func TestArrivals(t *testing.T) {
	const input, output = "table inet host { chain incoming { type filter hook input priority 0; ",
		"table inet host { chain outgoing { type filter hook output priority 0; "
	for name, c := range map[string]struct {
		rules, iptables string
		want            []string
	}{
		"no firewall":    {},
		"another port":   {rules: input + "udp dport 54 drop; } }"},
		"a whole device": {rules: input + "policy drop; iifname host0 accept; } }"},
		"banned clients": {rules: input + "tcp dport 80 drop; } }"},
		"closed by default": {rules: input + "policy drop; tcp dport 80 accept; } }",
			want: []string{"DNS queries from host0 by IPv6: chain inet host incoming",
				"DNS queries from host0: chain inet host incoming"}},
		"a rule": {rules: input + "meta nfproto ipv6 udp dport 53 drop; } }",
			want: []string{"DNS queries from host0 by IPv6: chain inet host incoming"}},
		"answers": {rules: output + "ip protocol udp udp sport 53 drop; } }",
			want: []string{"DNS responses to host0: chain inet host outgoing"}},
		"iptables": {iptables: "iptables-nft -P INPUT DROP",
			want: []string{"DNS queries from host0: chain ip filter INPUT", "web requests to port 80/tcp: chain ip filter INPUT"}},
		"REJECT of iptables-legacy": {iptables: "iptables-legacy -A INPUT -j REJECT",
			want: []string{"DNS queries from host0: iptables-legacy"}},
		"iptables-legacy": {iptables: "iptables-legacy -A INPUT -p udp -j DROP",
			want: []string{"DNS queries from host0: iptables-legacy"}},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Linux(t, 5, 12)
			s := newSpace(t)
			// The clients are in a namespace of their own, and need no neighbour discovery.
			s.run("", "sh", "-ec", `ip link set lo up; ip link add host0 address 02:00:00:00:00:01 type veth peer name guest0
				ip address add 192.0.2.1/24 dev host0; ip address add 2001:db8::1/64 dev host0 nodad; ip link set host0 up
				for a in 192.0.2.2 2001:db8::2; do ip neighbour add $a lladdr 02:00:00:00:00:02 dev host0; done`)
			inGuest := s.guest(`ip link set guest0 address 02:00:00:00:00:02 up; ip address add 192.0.2.2/24 dev guest0
				ip address add 2001:db8::2/64 dev guest0 nodad
				for a in 192.0.2.1 2001:db8::1; do ip neighbour add $a lladdr 02:00:00:00:00:01 dev guest0; done`)
			s.load(c.rules)
			if words := strings.Fields(c.iptables); len(words) > 0 {
				s.run("", words[0], words[1:]...)
			}
			servers := Servers{Resolvers: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
				Web: []uint16{80}}
			var sockets []*net.UDPConn
			for _, a := range servers.Resolvers {
				server, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 53)))
				if err != nil {
					t.Fatal(err)
				}
				defer server.Close()
				sockets = append(sockets, server)
			}
			a, err := OpenArrivals()
			if err != nil {
				t.Fatal(err)
			}
			defer a.Close()
			generation, now := uint32(0), time.Now()
			// look sends a packet on each way, which the firewall may drop.
			look := func() (problems []string, fix string) {
				for _, server := range sockets {
					at := server.LocalAddr().(*net.UDPAddr).AddrPort()
					_, _ = server.WriteToUDPAddrPort(nil, netip.AddrPortFrom(at.Addr().Next(), 5353))
					inGuest(func() {
						if c, err := net.Dial("udp", at.String()); err == nil {
							_, _ = c.Write([]byte{0})
							c.Close()
						}
						_, _ = net.DialTimeout("tcp", netip.AddrPortFrom(at.Addr(), 80).String(), 5*time.Millisecond)
					})
				}
				generation, now = generation+1, now.Add(listEvery)
				closed, err := a.Look(servers, generation, now)
				if err != nil {
					t.Fatal(err)
				}
				for _, c := range closed {
					problems = append(problems, strings.TrimPrefix(c.Problem, "another firewall drops "))
					fix += c.Fix + "\n"
				}
				return problems, fix
			}
			settle := func(want []string) (fix string) {
				t.Helper()
				var got []string
				for i, end := 0, time.Now().Add(20*time.Second); i < 4 || !cmp.Equal(want, got); i++ {
					if got, fix = look(); time.Now().After(end) {
						t.Fatalf("-want +got:\n%s", cmp.Diff(want, got))
					}
				}
				return fix
			}
			fix := settle(c.want)
			if tables := s.run("", "nft", "list", "tables"); c.rules+c.iptables == "" && tables != "" {
				t.Errorf("without a firewall there are tables:\n%s", tables)
			}
			s.run(strings.ReplaceAll(fix, "iptables -I", "iptables-nft -I"), "sh", "-e")
			settle(nil)
		})
	}
}

// TestFixesOfFrontends: ufw and firewalld get their own commands.
func TestFixesOfFrontends(t *testing.T) {
	a := &Arrivals{servers: Servers{Resolvers: []netip.Addr{netip.MustParseAddr("10.96.0.10")}, Web: []uint16{80, 443}}}
	dns, web := way{device: "nn-pods"}, way{}
	for _, c := range []struct {
		firewall string
		way      way
		want     string
	}{
		{UFW, dns, "ufw prepend allow in to 10.96.0.10 port 53"},
		{UFW, way{device: "nn-pods", answers: true}, "ufw prepend allow out from 10.96.0.10 port 53"},
		{UFW, web, "ufw allow 80/tcp; ufw allow 443/tcp"},
		{Firewalld, dns, "firewall-cmd --permanent --add-rich-rule='rule family=ipv4 destination address=10.96.0.10 " +
			"service name=dns accept'; firewall-cmd --reload"},
		{Firewalld, web, "firewall-cmd --permanent --add-port=80/tcp; firewall-cmd --permanent --add-port=443/tcp; " +
			"firewall-cmd --reload"},
	} {
		if got := a.admit(ForeignChain{Firewall: c.firewall}, c.way, ""); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// TestVolatile: which rules can change their verdict on forwarded packets without a notice.
func TestVolatile(t *testing.T) {
	const forward = "chain passing { type filter hook forward priority 0; ip saddr @banned drop; } }"
	const ipset = "ipset create banned hash:ip; iptables-nft -N bans; iptables-nft -A bans -m set --match-set banned src -j DROP;"
	for name, c := range map[string]struct {
		rules, script string
		want          bool
	}{
		"a set of nftables":       {rules: "table ip t { set banned { type ipv4_addr; }; " + forward},
		"a set that packets fill": {rules: "table ip t { set banned { type ipv4_addr; flags dynamic; }; " + forward, want: true},
		"an ipset":                {script: ipset + "iptables-nft -A FORWARD -j bans", want: true},
		"an ipset before routing": {script: ipset + "iptables-nft -t raw -A PREROUTING -m set --match-set banned src -j DROP", want: true},
		"an ipset for the host":   {script: ipset + "iptables-nft -A INPUT -j bans; iptables-nft -A FORWARD -j ACCEPT"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			needs.Program(t, "ipset")
			s.load(c.rules)
			s.run(c.script, "sh", "-e")
			if got := SeenByOthers(s.kernel().Conn); got.Volatile != c.want || !got.Forwarded {
				t.Errorf("%+v, want Volatile %t", got, c.want)
			}
		})
	}
}
