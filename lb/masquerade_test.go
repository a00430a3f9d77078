package lb

import (
	"net/netip"
	"testing"

	"nodenet/lb/nft"
)

// Workloads keep their address towards a routed site (kube-router#871).
func TestMasqueradeExcept(t *testing.T) {
	l := testLocal()
	l.Bridges[0].Others = []netip.Prefix{pfx("10.250.0.0/16")}
	l.Bridges[0].MasqueradeExcept = []netip.Prefix{pfx("10.20.0.0/16"), pfx("10.20.3.0/24"), pfx("2001:db8:20::/48")}
	rs := Derive(testView(), l).Ruleset()
	for name, c := range map[string]struct{ in, src, dst, want string }{
		"excepted":         {"nn-t0", "10.244.0.2", "10.20.255.255:80/tcp", "accept"},
		"next address":     {"nn-t0", "10.244.0.2", "10.21.0.0:80/tcp", "accept masquerade"},
		"former range":     {"nn-t0", "10.250.0.2", "10.20.3.1:53/udp", "accept"},
		"another network":  {"nn-t1", "172.30.0.2", "10.20.0.1:80/tcp", "accept masquerade"},
		"excepted, IPv6":   {"nn-t0", "fd00:10:244::2", "[2001:db8:20::1]:80/tcp", "accept"},
		"the rest of IPv6": {"nn-t0", "fd00:10:244::2", "[2001:db8:21::1]:80/tcp", "accept masquerade"},
	} {
		if got := verdictText(nft.Trace(rs, packet(c.in, c.src, c.dst))); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
