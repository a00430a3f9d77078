package config

import (
	"strings"
	"testing"
)

func TestBGP(t *testing.T) {
	const peer, secret = "as 65001\npeer 192.0.2.1 as 65000", "hunter2"
	for _, tc := range []struct{ lines, fault string }{
		{lines: peer},
		{lines: peer + " { password /a }\npeer 169.254.0.1 as 65001 { password /b }"},
		{lines: "table 179\nnetworks pods\naddresses none\ngraceful_restart off"},
		{lines: "networks pods", fault: "no router"},
		{lines: "peer 192.0.2.1 as 65000", fault: "AS number is missing"},
		{lines: "as 1.10\npeer 192.0.2.1 as 1", fault: "plain number"},
		{lines: "as 1\npeer 192.0.2.1 as 23456", fault: "not a usable AS number"},
		{lines: "as 1\npeer fe80::1 as 2", fault: "link-local"},
		{lines: peer + "\npeer 192.0.2.1 as 1", fault: "already at"},
		{lines: peer + " password " + secret, fault: "in braces"},
		{lines: peer + " { password " + secret + " }", fault: "put the key in a file"},
		{lines: peer + " { source 2001:db8::1 }", fault: "IP version"},
		{lines: peer + "\naddresses 2001:db8::/64", fault: "no peer has this IP version"},
		{lines: peer + "\naddresses none", fault: "nothing to announce"},
		{lines: peer + "\naddresses none\naddresses 198.51.100.0/24", fault: "both none and prefixes"},
		{lines: peer + "\ncommunity 4200000001:1", fault: "large community"},
		{lines: peer + "\ncommunity 100", fault: "two numbers"},
		{lines: peer + "\ncommunity" + strings.Repeat(" 1:1", 65), fault: "more than 64"},
		{lines: peer + "\nhold_time 2s", fault: "3s"},
		{lines: "table 254", fault: "252"},
		{lines: "table 179\ncommunity 1:1", fault: "need a peer"},
	} {
		c, err := Parse("Nodefile", strings.NewReader("bgp {\n"+tc.lines+"\n}\n"), docsEnv())
		switch {
		case err == nil && tc.fault == "":
			roundTrip(t, c)
		case err == nil || tc.fault == "" || !strings.Contains(err.Error(), tc.fault) || strings.Contains(err.Error(), secret):
			t.Errorf("%q: %v, want %q", tc.lines, err, tc.fault)
		}
	}
}

func TestZoneNamedBGP(t *testing.T) {
	const body = " {\nforward . 192.0.2.1\n}\n"
	_, err := Parse("Nodefile", strings.NewReader("bgp"+body), docsEnv())
	if err == nil || !strings.Contains(err.Error(), "write `bgp.`") {
		t.Errorf("without a dot: %v", err)
	}
	c, err := Parse("Nodefile", strings.NewReader("bgp."+body), docsEnv())
	if err != nil || c.BGP != nil {
		t.Fatalf("got %+v, %v", c, err)
	}
	roundTrip(t, c)
}
