package hostfw

import (
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/test/harness/needs"
)

func TestRulesThatNeedEachPacket(t *testing.T) {
	type needed struct{ forwarded, udp, helpers bool }
	forwarded, udp, helpers := needed{forwarded: true}, needed{udp: true}, needed{helpers: true}
	const established = "t -A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; "
	for name, c := range map[string]struct {
		script string
		want   needed
	}{
		"plain rules":              {established + "t -A FORWARD -p tcp --dport 22 -j DROP; t -A FORWARD -j LOG", needed{}},
		"a rate limit":             {"t -A FORWARD -m limit --limit 100/s -j ACCEPT", forwarded},
		"in another chain":         {"t -N user; t -A FORWARD -j user; t -A user -m limit --limit 9/s -j ACCEPT", forwarded},
		"of new connections":       {"t -A FORWARD -m conntrack --ctstate NEW -m limit --limit 9/s -j ACCEPT", needed{}},
		"after established ones":   {established + "t -A FORWARD -m limit --limit 9/s -j ACCEPT", needed{}},
		"of pings":                 {"t -A FORWARD -p icmp -m limit --limit 9/s -j ACCEPT", needed{}},
		"of a log":                 {"t -A FORWARD -m limit --limit 9/s -j LOG", needed{}},
		"of a chain that logs":     {"t -N log; t -A log -j LOG; t -A INPUT -m limit --limit 9/s -j log", needed{}},
		"of UDP to the host":       {"t -A INPUT -p udp -m limit --limit 9/s -j ACCEPT", udp},
		"of SSH to the host":       {"t -A INPUT -p tcp --dport 22 -m limit --limit 9/s -j ACCEPT", needed{}},
		"a quota":                  {"n forward 'quota over 1 mbytes drop'", forwarded},
		"a meter":                  {"n forward 'meter m { ip saddr limit rate over 9/second } drop'", forwarded},
		"the length":               {"n forward 'meta length > 1000 drop'", forwarded},
		"the content":              {"n forward 'tcp dport 80 @th,256,8 1 drop'", forwarded},
		"bytes of a connection":    {"n forward 'ct bytes > 1000 meta mark set 1'", forwarded},
		"before routing":           {"n prerouting 'limit rate over 9/second drop'", needed{forwarded: true, udp: true}},
		"a zone":                   {"n prerouting 'meta l4proto tcp ct zone set 1'", forwarded},
		"a helper":                 {"t -t raw -A PREROUTING -p tcp --dport 21 -j CT --ctevents new", helpers},
		"packets without tracking": {"t -t raw -A PREROUTING -p tcp --dport 21 -j CT --notrack", needed{}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			s.run("t() { "+needs.Program(t, "iptables-nft")+` -w "$@"; }
				n() { nft "table inet t { chain c { type filter hook $1 priority -300; $2; }; }"; }
				`+c.script, "sh", "-e")
			seen := SeenByOthers(s.kernel().Conn)
			if got := (needed{seen.EachForwarded != nil, seen.EachUDP != nil, seen.Helpers}); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

// TestQueueNeedsEachPacket needs no kernel with nft_queue.
func TestQueueNeedsEachPacket(t *testing.T) {
	for _, queue := range []expr.Any{&expr.Queue{}, &expr.Target{Name: "NFQUEUE"}} {
		c := &chain{rules: new(ruleset).parse(new(nftables.Table), &nftables.Rule{Exprs: []expr.Any{queue}})}
		if c.needsEach(new(sample), map[*chain]bool{}) == nil {
			t.Errorf("%+v may be skipped", queue)
		}
	}
}

func TestRulesThatNeedEachDatagram(t *testing.T) {
	for rule, want := range map[string]struct{ tcp, udp bool }{
		"udp dport 53 drop":                         {},
		"tcp flags syn drop":                        {},
		"meta l4proto udp quota over 1 mbytes drop": {udp: true},
		"udp length > 512 drop":                     {udp: true},
		"udp dport 53 @th,80,8 1 drop":              {udp: true},
		"limit rate over 9/second drop":             {tcp: true, udp: true},
	} {
		t.Run(rule, func(t *testing.T) {
			s := newSpace(t)
			s.run("table inet t { chain c { type filter hook forward priority 0; "+rule+"; }; }", "nft", "-f", "-")
			seen := SeenByOthers(s.kernel().Conn)
			if tcp, udp := seen.EachForwarded != nil, seen.EachForwardedUDP != nil; tcp != want.tcp || udp != want.udp {
				t.Errorf("needed for TCP: %t, for UDP: %t; want %+v", tcp, udp, want)
			}
		})
	}
}
