package network

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestAutoUplink(t *testing.T) {
	ns, interfaces := New(fake.New(t).Env), ""
	ns.InterfacesIn = func(netip.Prefix) []string { return strings.Fields(interfaces) }
	for _, step := range []struct{ network, prefix, interfaces, want string }{
		{"home", "192.168.1.0/24", "", "auto"},
		{"home", "192.168.1.0/24", "nn-home", "auto"},
		{"home", "192.168.1.0/24", "end0 wlan0", "auto"},
		{"home", "192.168.1.0/24", "end0", "end0"},
		{"home", "192.168.1.0/24", "nn-home wlan0", "end0"},
		{"office", "192.168.2.0/24", "eth1", "eth1"},
	} {
		interfaces = step.interfaces
		n, err := ns.Add(t.Context(), spec.Network{Name: step.network, Prefix: netip.MustParsePrefix(step.prefix),
			Uplinks: []string{"auto"}})
		if err != nil || n.Uplinks[0] != step.want {
			t.Fatalf("%q: got %v, %v", step, n, err)
		}
	}
}
