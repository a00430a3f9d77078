package hostfw

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/test/harness/needs"
)

// TestCuts: a rule that drops what workloads send each other is found, and the fix helps. Limits on others stay green.
func TestCuts(t *testing.T) {
	needs.Program(t, "ipset")
	needs.Program(t, "iptables-nft")
	const (
		add    = "iptables-nft -A FORWARD "
		bogons = "ipset create other hash:ip; ipset create bog hash:net; ipset add bog 10.0.0.0/8; "
		listed = add + "-m set --match-set bog src -j DROP"
		own    = `nft 'add table inet fw; add chain inet fw forward { type filter hook forward priority 0; policy drop; }
			add rule inet fw forward iifname { "nn-pods", "nv-pods" } accept'; nft insert rule inet fw forward `
	)
	spans := []Span{{"nn-pods", "nv-pods", pfx("10.244.0.0/16"), pfx("10.244.0.0/24"), pfx("10.244.1.0/24")}}
	for name, c := range map[string]struct {
		script string
		red    bool
	}{
		"private ranges in an ipset": {bogons + listed, true},
		"after other rules": {bogons + add + "-m state --state ESTABLISHED,RELATED -j ACCEPT; " +
			add + "-i docker0 -j ACCEPT; " + listed, true},
		"in a chain beside": {"iptables-nft -N bad; iptables-nft -A bad -d 10.128.0.0/9 -m comment --comment x -j REJECT; " +
			add + "-j bad", true},
		"all but a list":       {bogons + add + "-m set ! --match-set other src -j DROP", true},
		"a set of nftables":    {own + "ip saddr '{ 10.0.0.0/8, 192.168.0.0/16 }' drop", true},
		"the tunnel":           {own + "iifname nv-pods ct state new drop", true},
		"before the accepts":   {own + "drop", true},
		"accepted before":      {bogons + add + "-s 10.244.0.0/16 -j ACCEPT; " + listed, false},
		"maybe accepted":       {bogons + add + "-m mark --mark 1 -j ACCEPT; " + listed, false},
		"private from outside": {bogons + add + "-i eth0 -m set --match-set bog src -j DROP", false},
		"banned clients": {"ipset create ban hash:ip; ipset add ban 192.0.2.1; ipset add ban 10.244.1.2; " +
			add + "-m set --match-set ban src -j DROP", false},
		"other ranges":    {own + "ip saddr '{ 10.0.0.0/9, 192.168.0.0/16 }' drop", false},
		"one port":        {add + "-p tcp --dport 25 -j REJECT", false},
		"invalid packets": {add + "-m conntrack --ctstate INVALID -j DROP", false},
		"a rate":          {own + "limit rate over 100/second drop", false},
		"IPv6":            {own + "meta nfproto ipv6 drop", false},
		"the way in":      {own + "iifname eth0 ct state new drop", false},
		"the way out":     {own + "oifname eth0 drop", false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			s.run(c.script, "sh", "-e")
			k := s.kernel()
			status := func() api.SubsystemStatus {
				cuts, err := k.cuts(spans)
				if err != nil {
					t.Fatal(err)
				}
				st := health.Report{}
				addCuts(&st, cuts)
				return st.Line()
			}
			st := status()
			if st.OK == c.red {
				t.Fatalf("status %+v, want red: %v", st, c.red)
			}
			s.run(strings.ReplaceAll(st.Fix, "iptables ", "iptables-nft "), "sh", "-e")
			if st := status(); !st.OK {
				t.Errorf("after the fix: %+v", st)
			}
		})
	}
}

// TestRejectAtTheEnd: the last rules of RHEL's classic firewall count like a policy that drops.
func TestRejectAtTheEnd(t *testing.T) {
	needs.Program(t, "iptables-nft")
	for _, rule := range []string{"-j REJECT", "-j REJECT --reject-with icmp-host-prohibited",
		"-m comment --comment rest -j DROP"} {
		t.Run(rule, func(t *testing.T) {
			s := newSpace(t)
			s.run("iptables-nft -A FORWARD "+rule+"; iptables-nft -A INPUT "+rule, "sh", "-e")
			k := s.kernel()
			if drops, err := k.forwardDrops(Devices{Bridges: []string{"nn-pods"}}); err != nil || len(drops) != 1 {
				t.Errorf("FORWARD: %v, %v, want one chain", drops, err)
			}
			if drops, err := k.inputDrops([]Port{{"tcp", 7946}}); err != nil || len(drops) != 1 {
				t.Errorf("INPUT: %v, %v, want one chain", drops, err)
			}
		})
	}
}
