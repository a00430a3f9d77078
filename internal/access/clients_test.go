package access

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// addresses parses words such as eth0=192.168.1.11/24.
func addresses(text string) (out []Address) {
	for w := range strings.FieldsSeq(text) {
		name, prefix, _ := strings.Cut(w, "=")
		out = append(out, Address{Interface: name, Prefix: netip.MustParsePrefix(prefix)})
	}
	return out
}

// cluster is closed and encrypted. Its rules are words such as +10.0.0.0/8 and -10.1.0.0/16@self.
func cluster(self netip.Addr, rules string) *state.View {
	v := state.View{Self: "self", Trust: state.Trust{Closed: true},
		Encryption: state.Encryption{Phase: state.PhaseOn, Range: state.DefaultTunnelRange},
		Nodes: []state.NodeView{{ID: "self", Node: state.Node{Advertise: self}},
			{ID: "home", Node: state.Node{Advertise: netip.MustParseAddr("192.168.7.20")}},
			{ID: "vps", Node: state.Node{Advertise: netip.MustParseAddr("203.0.113.8")}}},
		Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Overlay: spec.OverlayVXLAN,
			Prefix: netip.MustParsePrefix("10.244.0.0/16")}}}}
	for w := range strings.FieldsSeq(rules) {
		prefix, node, _ := strings.Cut(w[1:], "@")
		v.Trust.Rules = append(v.Trust.Rules, state.TrustRule{Prefix: netip.MustParsePrefix(prefix), Deny: w[0] == '-', Node: node})
	}
	return state.NewView(v, nil, nil)
}

func TestTrustedClients(t *testing.T) {
	const (
		home = "eth0=192.168.1.11/24 eth0=2001:db8:1::11/64 "
		vps  = "eth0=203.0.113.7/24 eth0=10.19.0.5/16 eth0=2001:db8:2::7/64 "
	)
	for name, tt := range map[string]struct{ host, rules, trusted, untrusted string }{
		"home":               {home, "", "192.168.1.5 2001:db8:1::5 10.244.9.9 192.168.7.20 ::1 fe80::1", "192.168.2.5 2001:db8:2::5"},
		"address by DHCPv6":  {"eth0=192.168.1.11/24 eth0=2001:db8:1::11/128", "", "2001:db8:1::5", "2001:db8:1:1::5"},
		"IPv6-only home":     {"eth0=fd12::11/64 eth0=2001:db8:1::11/64", "", "fd12::5 2001:db8:1::5", "fd13::5"},
		"IPv6-only VPS":      {"eth0=2001:db8:2::7/64 docker0=172.17.0.1/16", "", "172.17.0.2", "2001:db8:2::8"},
		"VPS":                {vps, "", "203.0.113.7 203.0.113.8 10.19.0.6", "203.0.113.9 2001:db8:2::8 fe80::1 169.254.1.1 192.168.7.20"},
		"on-link gateway":    {"eth0=203.0.113.7/32 docker0=172.17.0.1/16", "", "203.0.113.7", "203.0.113.9 fe80::1 169.254.1.1"},
		"shared and on-link": {"eth0=100.64.3.4/32", "", "100.64.3.4", "100.64.3.5 fe80::1"},
		"home with a VPN":    {home + "tailscale0=100.64.3.4/32", "", "fe80::1", "100.64.3.5"},
		"shared address":     {"eth0=100.64.3.4/16", "", "100.64.3.4", "100.64.3.5"},
		"provider's range":   {vps, "-10.0.0.0/8", "10.244.9.9 10.19.0.5", "10.19.0.6"},
		"guests":             {home + "eth1=192.168.2.1/24 eth1=fd02::1/64 eth1=2001:db8:3::1/64", "-192.168.2.0/24", "2001:db8:1::5", "192.168.2.5 fd02::5 2001:db8:3::5"},
		"longest prefix":     {home, "+10.20.1.1/32 -10.20.1.0/24 +10.20.0.0/16", "10.20.1.1 10.20.2.1", "10.20.1.2"},
		"one denied client":  {home, "-192.168.1.1/32", "192.168.1.2 2001:db8:1::5", "192.168.1.1"},
		"rules for one node": {home, "-10.20.0.0/16@self +10.20.0.0/16 -192.168.1.0/24@other", "192.168.1.5", "10.20.0.1"},
	} {
		addrs := addresses(tt.host)
		c := Derive(cluster(addrs[0].Prefix.Addr(), tt.rules), "self", addrs)
		for list, want := range map[string]bool{tt.trusted: true, tt.untrusted: false} {
			for text := range strings.FieldsSeq(list) {
				a := netip.MustParseAddr(text)
				got := [...]bool{c.Contains(a), spec.Within(a, c.Prefixes()), c.IsNode(a) || spec.Within(a, c.Answered()),
					c.IsNode(a) || spec.Within(a, c.Forwarded)}
				if got != [...]bool{want, want, want, want} {
					t.Errorf("%s: %s is trusted, routed by ingress, answered, forwarded: %v, want all %t", name, a, got, want)
				}
			}
		}
	}
}

// TestOpenCluster: forwarding and DNS are as in earlier releases, and private routes stay closed.
func TestOpenCluster(t *testing.T) {
	addrs := addresses("eth0=203.0.113.7/24 eth0=2001:db8::7/128")
	v := cluster(addrs[0].Prefix.Addr(), "")
	v.Trust.Closed = false
	c, neighbour := Derive(v, "self", addrs), netip.MustParseAddr("203.0.113.9")
	if c.Forwarded != nil || c.Edges != nil || c.Contains(neighbour) || !spec.Within(neighbour, c.Answered()) ||
		spec.Within(netip.MustParseAddr("2001:db8::8"), c.Answered()) {
		t.Errorf("forwarded %v, edges %v, trusted %v, answered %v", c.Forwarded, c.Edges, c.Prefixes(), c.Answered())
	}
}

// TestTracker: the clients follow a renumbering, and a failed read changes nothing.
func TestTracker(t *testing.T) {
	host, failure := "eth0=192.168.1.11/24 eth0=2001:db8:1::11/64", error(nil)
	tracker := Tracker{Read: func() ([]Address, error) { return addresses(host), failure }}
	v := cluster(netip.MustParseAddr("192.168.1.11"), "")
	first := tracker.For(v)
	host, failure = "", errors.New("interrupted")
	tracker.Refresh()
	if tracker.For(v) != first {
		t.Error("a failed read has changed the clients")
	}
	host, failure = "eth0=192.168.1.11/24 eth0=2001:db8:2::11/64", nil
	tracker.Refresh()
	if c := tracker.For(v); c.Contains(netip.MustParseAddr("2001:db8:1::5")) || !c.Contains(netip.MustParseAddr("2001:db8:2::5")) {
		t.Errorf("after a new prefix: %v", c.Prefixes())
	}
}
