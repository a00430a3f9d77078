package hosts

import (
	"fmt"
	"testing"
)

// markRules are rules of other programs that write whole marks. None of them comes with a routing rule.
var markRules = []struct{ name, chains string }{
	{"wg-quick, whose routing rules come after nodenet's", `
		chain pre { type filter hook prerouting priority -150; meta l4proto udp meta mark set ct mark; }`},
	{"a late restore, for TCP too", `
		chain pre { type filter hook prerouting priority 0; meta mark set ct mark; }`},
	{"Tailscale's restore of its own bits, which clears all others (tailscale/tailscale#18860)", `
		chain pre { type filter hook prerouting priority -150
			ct state established,related meta mark set ct mark & 0xff0000; }`},
	{"CONNMARK --restore-mark and --save-mark, as for traffic shaping", `
		chain pre { type filter hook prerouting priority -150; meta mark set ct mark; }
		chain out { type route hook output priority -150; meta mark set ct mark; }
		chain post { type filter hook postrouting priority -150; ct mark set meta mark; }`},
	{"a save alone", `
		chain pre { type filter hook prerouting priority -150; ct mark set meta mark; }
		chain in { type filter hook input priority -150; ct mark set meta mark; }`},
	{"a class for each new connection, as with several uplinks", `
		chain pre { type filter hook prerouting priority -150; ct state new ct mark set 2; meta mark set ct mark; }`},
	{"a mark for the connection of each packet", `
		chain through { type filter hook forward priority 0; ct mark set 1; }`},
	{"a firewall that compares whole marks", `
		chain pre { type filter hook prerouting priority -150; ct direction original meta mark set 1; }
		chain through { type filter hook forward priority 0; ct direction original meta mark != 1 drop; }`},
}

// TestSystemConnmark: other programs copy marks between packets and connections. Of two chains with one priority, the
// newer one runs first, so each set of rules is tried again after nodenet has made its own anew.
func TestSystemConnmark(t *testing.T) {
	load := func(i int) func(*hosts) {
		return func(h *hosts) {
			h.t.Log(markRules[i].name)
			h.each(fmt.Sprintf("nft 'table inet other; delete table inet other; table inet other {%s\n}'",
				markRules[i].chains))
		}
	}
	reorder := func(h *hosts) {
		h.each("nft delete table inet nodenet")
		for _, node := range nodes {
			h.until(node, "nft list chain inet nodenet way_back")
		}
	}
	var events []func(*hosts)
	for i := range markRules {
		events = append(events, load(i), reorder)
	}
	// With source routing, the node that the client asks needs its marks too.
	events = append(events, addSecondCard)
	for i := range markRules {
		events = append(events, load(i))
	}
	cross(t, setup{start: load(0), then: events[1:]})
}
