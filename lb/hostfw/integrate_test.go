package hostfw

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/needs"
)

func TestIntegrateRefuses(t *testing.T) {
	all := func(edit func([]placed)) []placed {
		have := make([]placed, len(places))
		for i := range places {
			have[i].ForeignChain = places[i]
		}
		if edit != nil {
			edit(have)
		}
		return have
	}
	rules := passRules([]string{"nn-pods", "nv-pods", "br7", "nn-lan"}, []netip.Prefix{pfx("10.244.0.0/16"), pfx("fd00::/64")})
	var text []string
	for _, r := range rules {
		text = append(text, r.String())
	}
	if d := cmp.Diff([]string{
		`iifname "br7" accept comment "nodenet"`, `oifname "br7" accept comment "nodenet"`,
		`iifname "nn-*" accept comment "nodenet"`, `oifname "nn-*" accept comment "nodenet"`,
		`iifname "nv-*" accept comment "nodenet"`, `oifname "nv-*" accept comment "nodenet"`,
		`ip saddr 10.244.0.0/16 accept comment "nodenet"`, `ip daddr 10.244.0.0/16 accept comment "nodenet"`,
		`ip6 saddr fd00::/64 accept comment "nodenet"`, `ip6 daddr fd00::/64 accept comment "nodenet"`,
	}, text); d != "" {
		t.Errorf("rules (-want +got):\n%s", d)
	}
	for name, c := range map[string]struct {
		firewall string
		have     []placed
		legacy   bool
		want     string // part of the error; empty: none
	}{
		"there":         {Docker, all(func(h []placed) { h[0].there = true }), true, ""},
		"not there":     {Docker, all(nil), false, "there is no chain ip filter DOCKER-USER: is docker running?"},
		"legacy":        {Docker, all(nil), true, "iptables-legacy -I DOCKER-USER -i nn-+ -j ACCEPT"},
		"legacy ufw":    {UFW, all(nil), true, "iptables-legacy -I ufw-before-forward -i br7 -j ACCEPT"},
		"unknown":       {"shorewall", all(nil), false, "want docker, ufw or firewalld"},
		"an owned one":  {Firewalld, all(func(h []placed) { h[4].there, h[4].owned = true, true }), false, "firewall-cmd --permanent --zone=trusted --add-interface=br7 --add-interface=nn-+"},
		"ufw with IPv6": {UFW, all(func(h []placed) { h[3].there = true }), false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			err := cannotPass(c.firewall, c.have, c.legacy, rules)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v, want %q", err, c.want)
			}
		})
	}
}

// TestLegacyIsSeen: rules of iptables-legacy in a namespace are noticed.
func TestLegacyIsSeen(t *testing.T) {
	path := needs.Program(t, "iptables-legacy")
	newSpace(t)
	if LegacyRules() {
		t.Error("seen where there are none")
	}
	if out, err := exec.Command(path, "-P", "FORWARD", "DROP").CombinedOutput(); err != nil {
		needs.Kernel(t, fmt.Sprintf("iptables-legacy: %v %s", err, out))
	}
	if !LegacyRules() {
		t.Error("not seen")
	}
}
