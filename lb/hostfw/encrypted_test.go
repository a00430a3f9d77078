package hostfw

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
)

func checkEncrypted(s space, integrated ...string) (fix string) {
	b := New(Options{Logger: slog.New(slog.DiscardHandler), Traffic: func() ([]string, []netip.Prefix) { return nil, nil }})
	b.SetFirewalls(integrated)
	b.Check(s.kernel().Conn, Devices{Encrypted: Encrypted{Link: "nw-cluster", Range: pfx("240.0.0.0/5"),
		Ports: []Port{{"udp", 4789}, {"udp", 7946}}}})
	_, fix = b.EncryptedDrop()
	return fix
}

// TestEncryptedDrops loads firewalls, and types the fix for those that would drop what WireGuard brings.
func TestEncryptedDrops(t *testing.T) {
	own := func(rules, more string) string {
		return "table inet host { chain incoming { type filter hook input priority 0; policy drop; " + rules + "; } " + more + "}"
	}
	const insert = "nft insert rule inet host incoming iifname nw-cluster accept"
	for name, tt := range map[string]struct {
		rules    string
		iptables []string
		fix      string
	}{
		"nobody":             {},
		"ports for all":      {rules: own("udp dport { 4789, 7946 } accept", "")},
		"one of the ports":   {rules: own("udp dport 4789 accept", ""), fix: insert},
		"ports for the LAN":  {rules: own("ip saddr 192.168.1.0/24 udp dport { 4789, 7946 } accept", ""), fix: insert},
		"ports on the card":  {rules: own("iifname eth0 udp dport { 4789, 7946 } accept", ""), fix: insert},
		"tunnel addresses":   {rules: own("ip saddr 240.0.0.0/5 accept", "")},
		"in another chain":   {rules: own("jump vpn", "chain vpn { iifname nw-cluster accept; } ")},
		"for another hook":   {rules: own("tcp dport 22 accept", "chain passing { type filter hook forward priority 0; iifname nw-cluster accept; } "), fix: insert},
		"dropped on purpose": {rules: own("iifname nw-cluster drop", ""), fix: insert},
		"iptables": {iptables: []string{"-P INPUT DROP", "-A INPUT -s 192.168.1.0/24 -p udp -m multiport --dports 4789,7946 -j ACCEPT"},
			fix: "iptables -I INPUT -i nw-cluster -j ACCEPT"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			s.load(tt.rules)
			for _, cmd := range tt.iptables {
				s.run("", "iptables-nft", strings.Fields(cmd)...)
			}
			if fix := checkEncrypted(s); fix != tt.fix {
				t.Fatalf("fix %q, want %q", fix, tt.fix)
			}
			if words := strings.Fields(strings.Replace(tt.fix, "iptables", "iptables-nft", 1)); len(words) > 0 {
				s.run("", words[0], words[1:]...)
			}
			if fix := checkEncrypted(s); fix != "" {
				t.Errorf("after the fix: %q", fix)
			}
		})
	}
}

// TestIntegrationAdmitsEncrypted: ufw and firewalld get a rule, or the status names their own command.
func TestIntegrationAdmitsEncrypted(t *testing.T) {
	const hook = "type filter hook input priority 0; policy drop"
	for name, tt := range map[string]struct{ rules, fix string }{
		UFW: {"table ip filter { chain ufw-before-input { tcp dport 22 accept; } chain INPUT { " + hook + "; jump ufw-before-input; } }",
			"ufw allow in on nw-cluster"},
		Firewalld: {"table inet firewalld { chain filter_INPUT { " + hook + "; } }",
			"firewall-cmd --permanent --zone=trusted --add-interface=nw-cluster; firewall-cmd --reload"},
	} {
		t.Run(name, func(t *testing.T) {
			s, want := newSpace(t), tt.fix
			s.load(tt.rules)
			if fix := checkEncrypted(s); fix != want {
				t.Errorf("fix %q, want %q", fix, want)
			}
			for range 2 {
				if fix := checkEncrypted(s, name); fix != "" {
					t.Errorf("integrated: %q", fix)
				}
			}
			if gone, err := Cleanup(s.kernel().Conn); err != nil || len(gone) != 1 {
				t.Errorf("cleanup: %q, %v; want one rule", gone, err)
			}
		})
	}
}
