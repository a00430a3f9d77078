package flowcache

import "testing"

func TestShare(t *testing.T) {
	for want, packets := range map[string]tally{
		"": {otherProtocol: 3}, // ARP on idle links
		"99 % of packets fast, 90 % by fast_tunnel": {byRules: 10, learned: 10, fast: 90, direct: 900},
		"50 % of packets fast, 0 % by fast_tunnel; the rest mostly short or quiet connections": {
			byRules: 400, learned: 390, brief: 100, fast: 500},
		"0 % of packets fast, 0 % by fast_tunnel; the rest mostly " + slowReasons[byRules]: {byRules: 400, brief: 100},
	} {
		if got := packets.share(true); got != want {
			t.Errorf("%v: %q, want %q", packets, got, want)
		}
	}
}
