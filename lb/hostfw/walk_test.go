package hostfw

import (
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"testing"

	"nodenet/test/harness/needs"
)

var pods = Devices{Bridges: []string{"nn-pods"}, Tunnels: []string{"nv-pods"}, Ranges: []netip.Prefix{pfx("10.244.0.0/16")}}

// TestOnlyAcceptsCount: to name our devices is not enough. Each script runs for both of them, as $d.
func TestOnlyAcceptsCount(t *testing.T) {
	const dropped, passed = 1, 0
	for name, c := range map[string]struct {
		script string
		want   int
	}{
		"accepted":              {"t -A user -i $d -j ACCEPT", passed},
		"after a counter":       {"t -A user; t -A user -f -j DROP; t -A user -i $d -j ACCEPT", passed},
		"by a goto":             {"t -A user -i $d -g other; t -A other -j ACCEPT", passed},
		"by a mark":             {"t -A user -i $d -j MARK --set-mark 1; t -A FORWARD -m mark --mark 1 -j ACCEPT", passed},
		"by the range":          {"t -A user -s 10.244.0.0/16 -j ACCEPT", passed},
		"all but one interface": {"t -A user ! -i eth0 -j ACCEPT", passed},
		"rules for input":       {"t -A INPUT -i $d -j ACCEPT", dropped},
		"an open input":         {"t -A INPUT -j ACCEPT", dropped},
		"an unused chain":       {"t -A other -i $d -j ACCEPT", dropped},
		"after RETURN":          {"t -A user -j RETURN; t -A user -i $d -j ACCEPT", dropped},
		"RETURN":                {"t -A user -i $d -j RETURN", dropped},
		"denied":                {"t -A user -i $d -j DROP", dropped},
		"DNS alone":             {"t -A user -i $d -p tcp --dport 53 -j ACCEPT", dropped},
		"replies alone":         {"t -A user -i $d -m conntrack --ctstate ESTABLISHED -j ACCEPT", dropped},
		"no wildcard":           {"t -A user -i ${d%+} -j ACCEPT", dropped},
		"Docker's own bridge":   {"t -A user ! -i docker0 -o docker0 -j ACCEPT", dropped},
		// https://github.com/moby/moby/issues/49528
		"appended after ufw's REJECT": {"t -A user -j REJECT; t -A FORWARD -i $d -j ACCEPT", dropped},
	} {
		for _, program := range []string{"iptables-nft", "iptables-legacy"} {
			t.Run(name+"/"+program, func(t *testing.T) {
				s := newSpace(t)
				s.run("t() { "+needs.Program(t, program)+` -w "$@"; }; t -P FORWARD DROP; t -N user; t -N other
					t -A FORWARD -j user; for d in nn-+ nv-+; do `+c.script+"; done", "sh", "-e")
				if drops, err := s.kernel().forwardDrops(pods); err != nil || len(drops) != c.want {
					t.Errorf("chains that drop: %v, %v; want %d", drops, err, c.want)
				}
			})
		}
	}
}

// TestRulesOfTheManual: its rules for input open the ports, and only those for forward let workloads pass.
func TestRulesOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/operations/install.md")
	m := regexp.MustCompile("(.*# chain input\n(?:.+\n)*)(.*# chain forward\n[^`]*)").FindStringSubmatch(string(page))
	if m == nil {
		t.Fatalf("no rules in the manual: %v", err)
	}
	s := newSpace(t)
	k := s.kernel()
	for i, forward := range []string{"", m[2]} {
		s.load("table inet host {\nchain input { type filter hook input priority 0; policy drop\n" + m[1] +
			"}\nchain forward { type filter hook forward priority 0; policy drop\n" + forward + "}\n}")
		if drops, err := k.forwardDrops(pods); err != nil || len(drops) != 1-i {
			t.Errorf("with the rules %q: %v, %v", forward, drops, err)
		}
	}
	ports := []Port{{"udp", 53}, {"tcp", 53}, {"udp", 67}, {"udp", 4789}, {"udp", 7946}, {"tcp", 7947}, {"tcp", 443}}
	if drops, err := k.inputDrops(ports); err != nil || len(drops) > 0 {
		t.Errorf("input: %v, %v", drops, err)
	}
}

// TestOnlyAcceptedPortsCount: a port is open by its protocol, in its hook, and also behind a verdict map.
func TestOnlyAcceptedPortsCount(t *testing.T) {
	s := newSpace(t)
	s.load(`table inet host { chain lan { udp dport 1 accept; tcp dport 2 accept; udp sport 3 accept; }
		chain input { type filter hook input priority 0; policy drop; ct state vmap { established : accept, invalid : drop };
			iifname vmap { lo : accept, eth0 : jump lan }; udp dport vmap { 4 : drop, 5 : accept }; }
		chain forward { type filter hook forward priority 0; udp dport 6 accept; } }`)
	s.run("iptables-nft -P INPUT DROP; iptables-nft -A INPUT -p udp -m multiport --dports 1:4,6 -j ACCEPT", "sh", "-e")
	drops, err := InputDrops([]Port{{"udp", 1}, {"udp", 2}, {"udp", 3}, {"udp", 4}, {"udp", 5}, {"udp", 6}})
	if err != nil || len(drops) != 2 {
		t.Fatal(drops, err)
	}
	if got, want := fmt.Sprint(drops[0].Ports, drops[1].Ports), "[2/udp 3/udp 4/udp 6/udp] [5/udp]"; got != want {
		t.Errorf("closed: %s, want %s", got, want)
	}
}
