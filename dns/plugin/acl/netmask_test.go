package acl

import (
	"net/netip"
	"testing"

	"nodenet/dns/plugin/plugintest"
)

// A netmask makes a rule refuse the network that is meant, and allows no more than before.
func TestNetmask(t *testing.T) {
	for action, want := range map[string]int{"block": 0, "drop": 0, "allow": -1} {
		a := plugintest.New(t, ".", "acl {\n"+action+" net 10.244.0.0 255.255.0.0\n}", Parse).(*acl)
		q := plugintest.Query(t, "a.test A")
		q.Client = netip.MustParseAddrPort("10.244.3.4:1000")
		if got := a.rule(q); got != want {
			t.Errorf("%s: rule %d decides, want %d", action, got, want)
		}
	}
}
