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

func TestKinds(t *testing.T) {
	const (
		home   = "eth0=192.168.1.11/24 eth0=2001:db8:1::11/64 "
		vps    = "eth0=203.0.113.7/24 eth0=10.19.0.5/16 eth0=2001:db8:2::7/64 eth0=fd19::5/64 "
		docker = "docker0=172.17.0.1/16 "
	)
	type kinds map[Client]string
	for name, tt := range map[string]struct {
		host, rules string
		want        kinds
	}{
		"home": {home, "", kinds{LAN: "192.168.1.5 2001:db8:1::5 fe80::1", Workload: "10.244.9.9",
			Node: "192.168.7.20 192.168.1.11 ::1", Outsider: "192.168.2.5 2001:db8:2::5"}},
		"address by DHCPv6": {"eth0=192.168.1.11/24 eth0=2001:db8:1::11/128", "",
			kinds{LAN: "2001:db8:1::5", Outsider: "2001:db8:1:1::5"}},
		"IPv6-only home": {"eth0=fd12::11/64 eth0=2001:db8:1::11/64", "", kinds{LAN: "fd12::5 2001:db8:1::5", Outsider: "fd13::5"}},
		"IPv6-only VPS":  {"eth0=2001:db8:2::7/64 " + docker, "", kinds{Container: "172.17.0.2", Neighbor: "2001:db8:2::8"}},
		"VPS": {vps, "", kinds{Node: "203.0.113.7 203.0.113.8", Neighbor: "10.19.0.6 fd19::6 203.0.113.9 2001:db8:2::8",
			Outsider: "fe80::1 169.254.1.1 192.168.7.20"}},
		"VPS with a private NIC": {vps + "eth1=10.0.0.2/24", "", kinds{LAN: "10.0.0.3", Neighbor: "10.19.0.6"}},
		"denied public subnet":   {vps, "-203.0.113.0/24", kinds{Neighbor: "10.19.0.6", Denied: "203.0.113.9 fd19::6"}},
		"trusted public subnet":  {vps, "+203.0.113.0/24", kinds{Neighbor: "10.19.0.6", Trusted: "203.0.113.9"}},
		"on-link gateway":        {"eth0=203.0.113.7/32 " + docker, "", kinds{Outsider: "203.0.113.9 fe80::1 169.254.1.1"}},
		"shared and on-link":     {"eth0=100.64.3.4/32", "", kinds{Node: "100.64.3.4", Outsider: "100.64.3.5 fe80::1"}},
		"home with a VPN":        {home + "tailscale0=100.64.3.4/32", "", kinds{LAN: "fe80::1", Outsider: "100.64.3.5"}},
		"home with Docker":       {home + docker, "", kinds{LAN: "fe80::1", Container: "172.17.0.2"}},
		"Docker with IPv6":       {home + docker + "docker0=fd17::1/64", "", kinds{Container: "fd17::2 fe80::1"}},
		"shared address":         {"eth0=100.64.3.4/16", "", kinds{Neighbor: "100.64.3.5"}},
		"provider's range":       {vps, "-10.0.0.0/8", kinds{Workload: "10.244.9.9", Node: "10.19.0.5", Denied: "10.19.0.6"}},
		"guests": {home + "eth1=192.168.2.1/24 eth1=fd02::1/64 eth1=2001:db8:3::1/64", "-192.168.2.0/24",
			kinds{LAN: "2001:db8:1::5", Denied: "192.168.2.5 fd02::5 2001:db8:3::5"}},
		"longest prefix": {home, "+10.20.1.1/32 -10.20.1.0/24 +10.20.0.0/16",
			kinds{Trusted: "10.20.1.1 10.20.2.1", Denied: "10.20.1.2"}},
		"one denied client": {home, "-192.168.1.1/32", kinds{LAN: "192.168.1.2 2001:db8:1::5", Denied: "192.168.1.1"}},
		"rules for one node": {home, "-10.20.0.0/16@self +10.20.0.0/16 -192.168.1.0/24@other",
			kinds{LAN: "192.168.1.5", Denied: "10.20.0.1"}},
	} {
		addrs := addresses(tt.host)
		c := Derive(cluster(addrs[0].Prefix.Addr(), tt.rules),
			Host{Node: "self", Addrs: addrs, Docker: Docker{Bridges: []string{"docker0"}}})
		for want, list := range tt.want {
			for text := range strings.FieldsSeq(list) {
				a := netip.MustParseAddr(text)
				if got := c.Kind(a); got != want {
					t.Errorf("%s: %s is %q, want %q", name, a, rows[got], rows[want])
				}
				for target := range numTargets {
					if verdict := c.Judge(a, target); verdict.Allowed != c.Allows(a, target) || verdict.Reason == "" {
						t.Errorf("%s: %s to %q: %+v, but the set says otherwise", name, a, columns[target], verdict)
					}
				}
			}
		}
	}
}

func TestGrants(t *testing.T) {
	v := cluster(netip.MustParseAddr("192.168.1.11"), "-192.168.1.9/32")
	add := func(n spec.Network, prefix string) {
		n.Prefix = netip.MustParsePrefix(prefix)
		v.Networks = append(v.Networks, state.NetworkView{Network: n})
	}
	add(spec.Network{Name: "shop"}, "10.245.0.0/16")
	add(spec.Network{Name: "vault", Internal: true}, "10.246.0.0/16")
	add(spec.Network{Name: "x-office", Uplinks: []string{"eth1"}, Gateway: netip.MustParseAddr("192.168.2.1"),
		Overlay: spec.OverlayLAN, Peers: []string{"shop", "vault"}}, "192.168.2.0/24")
	host := Host{Addrs: addresses("eth0=192.168.1.11/24 eth0=fd01::11/64 eth1=192.168.2.11/24 eth2=192.168.3.11/24")}
	router := []netip.Addr{netip.MustParseAddr("192.168.1.1")}

	for _, tt := range []struct {
		bgp           BGP
		client, wants string // a capital letter means the VIP of a backend on that network
	}{
		{client: "192.168.1.5"},
		{client: "192.168.2.5", wants: "shop Shop"},
		{BGP{Peers: router}, "192.168.1.5", ""},
		{BGP{Peers: router, Networks: []string{"pods", "vault"}}, "192.168.1.5", "pods"},
		{BGP{Peers: router, Networks: []string{"pods"}}, "fd01::5", "pods"},
		{BGP{Peers: router, Networks: []string{"pods"}}, "192.168.1.9", ""},
		{BGP{Peers: router, Networks: []string{"pods"}}, "192.168.3.5", ""},
		{BGP{Table: true, Services: true}, "192.168.1.5", "Pods Shop"},
	} {
		host.BGP = tt.bgp
		c := Derive(v, host)
		var got []string
		for _, n := range v.Networks[:3] {
			for _, d := range []Destination{{Network: &n.Network}, {Network: &n.Network, VIP: true}} {
				name := n.Name
				if d.VIP {
					name = strings.ToUpper(name[:1]) + name[1:]
				}
				if c.Routed(netip.MustParseAddr(tt.client), d).Allowed {
					got = append(got, name)
				}
			}
		}
		if strings.Join(got, " ") != tt.wants {
			t.Errorf("%s with %+v reaches %v, want %q", tt.client, tt.bgp, got, tt.wants)
		}
	}
}

func TestBeforeUpgrade(t *testing.T) {
	host := Host{Addrs: addresses("eth0=203.0.113.7/24 eth0=10.19.0.5/16 eth1=192.168.1.11/24 docker0=172.17.0.1/16"),
		Docker: Docker{Bridges: []string{"docker0"}}}
	v := cluster(netip.MustParseAddr("203.0.113.7"), "")
	for _, chosen := range []bool{true, false} {
		v.Trust.Chosen = chosen
		c := Derive(v, host)
		for _, text := range []string{"10.19.0.6", "192.168.1.5", "172.17.0.2", "192.0.2.1"} {
			a := netip.MustParseAddr(text)
			had := a.IsPrivate() || !chosen
			if c.Allows(a, Workloads) || c.BeforeUpgrade().Allows(a, Workloads) != had {
				t.Errorf("with a recorded mode %t: %s has %+v, and had %+v", chosen, a, c.Judge(a, Workloads),
					c.BeforeUpgrade().Judge(a, Workloads))
			}
		}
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
	if c := tracker.For(v); c.Kind(netip.MustParseAddr("2001:db8:1::5")) == LAN ||
		c.Kind(netip.MustParseAddr("2001:db8:2::5")) != LAN {
		t.Errorf("after a new prefix: %v", c.OfKind(LAN).Prefixes())
	}
}
