package web

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestOddHost: clients come by a second network card, with IPv4 and IPv6. The doctor finds a firewall that keeps them
// out. After all nodes were off, the routes and the authority are those of before.
func TestOddHost(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: "network pods 10.244.0.0/16 {\n    masquerade\n    dhcp\n}\n"})
	s.Workload(2, "a", "--label nodenet.io/service=web:8080").Serve(8080)
	s.Run("node2", "nodectl ingress add web.internal web --public")
	s.File("ca.pem", s.Until("node1", "nodectl ingress ca", "END CERTIFICATE"))

	s.Netns("client")
	s.Shell("node1", `ip link add eth1 type veth peer name eth0 netns client
		ip address add 198.51.100.1/24 dev eth1; ip address add 2001:db8:5::1/64 dev eth1 nodad; ip link set eth1 up`)
	s.Shell(scenario.Machine, `ip -n client address add 198.51.100.2/24 dev eth0
		ip -n client address add 2001:db8:5::2/64 dev eth0 nodad; ip -n client link set eth0 up`)
	const get = "ip netns exec client curl -sS -m 2 --cacert ca.pem https://web.internal/ --resolve web.internal:443:"
	answers := func() {
		t.Helper()
		for _, at := range []string{"198.51.100.1", "[2001:db8:5::1]"} {
			s.Until(scenario.Machine, get+at, `^a saw`)
		}
	}
	answers()

	s.Shell("node1", `nft -f - <<'END'
		table inet host {
			chain input {
				type filter hook input priority 0; policy drop
				ct state established,related accept
				iif lo accept
				meta l4proto ipv6-icmp accept
				meta l4proto { tcp, udp } th dport { 53, 4789, 7946, 7947 } accept
			}
		}
END`)
	s.Fail(scenario.Machine, get+"198.51.100.1")
	out, _ := s.Exec("node1", "nodectl doctor")
	s.Want(out, `input rules +warn .* names none of 67/udp 80/tcp 443/tcp`)
	s.Shell("node1", "nft add rule inet host input 'tcp dport { 80, 443 } accept; add rule inet host input udp dport 67 accept'")
	out, _ = s.Exec("node1", "nodectl doctor")
	s.Want(out, `input rules +ok`)
	answers()

	ctx := t.Context()
	if err := errors.Join(s.Lab.Kill(ctx, "node1", unix.SIGKILL), s.Lab.Kill(ctx, "node2", unix.SIGKILL),
		s.Lab.Start(ctx, "node1"), s.Lab.Start(ctx, "node2")); err != nil {
		t.Fatal(err)
	}
	answers()
}
