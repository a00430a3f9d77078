package announce

import (
	"net/netip"
	"testing"
)

func TestUnannounced(t *testing.T) {
	for name, c := range map[string]struct {
		addr            string
		nodes, problems int
	}{
		"on the LAN":                   {"192.0.2.201", 1, 1},
		"on the LAN, IPv6":             {"2001:db8::201", 2, 1},
		"of a node":                    {"192.0.2.2", 2, 0},
		"announced by another service": {"192.0.2.200", 2, 0},
		"routed":                       {"198.51.100.7", 2, 0},
		"in the /64 of one server":     {"2001:db8::201", 1, 0},
	} {
		s, other := svc("plain", netip.MustParseAddr(c.addr)), svc("web", addrN(200))
		s.Announce = false
		v := viewOf(1, nodes(c.nodes), s, other)
		if got := Elect(v).Problems; len(got) != c.problems {
			t.Errorf("%s: %v, want %d", name, got, c.problems)
		}
		if unaffected(viewOf(1, nodes(c.nodes), other), v) {
			t.Errorf("%s: the plan does not follow the service", name)
		}
	}
}
