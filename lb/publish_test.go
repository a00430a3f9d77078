package lb

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/lb/loopback"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// A range that is too long for loopback is published all the same, and leaves other ports their listeners.
func TestLongPublishedRange(t *testing.T) {
	udp := func(on netip.Addr, first, last uint16) spec.Publish {
		return spec.Publish{Protocol: "udp", HostAddr: on, HostPort: first, Last: last, Target: addr("10.244.0.2"), Port: first}
	}
	for name, c := range map[string]struct {
		publish             spec.Publish
		listeners, warnings int
	}{
		"on both addresses": {udp(netip.Addr{}, 10000, 10999), 2000, 0},
		"on 127.0.0.1":      {udp(netip.Addr{}, 10000, 12999), 3000, 0},
		"not at all":        {udp(netip.Addr{}, 10000, 20000), 0, 0},
		"asked for":         {udp(addr("127.0.0.1"), 10000, 20000), loopback.MaxPorts - 2, 1},
	} {
		single := udp(netip.Addr{}, 30000, 0)
		tab := Derive(state.NewView(state.View{Self: selfID, Publishes: []spec.Publish{c.publish, single}}, nil, nil), testLocal())
		if len(tab.Loopback) != c.listeners+2 || len(tab.Warnings) != c.warnings {
			t.Errorf("%s: %d listeners, warnings %q; want %d and %d", name, len(tab.Loopback), tab.Warnings, c.listeners+2, c.warnings)
		}
		if last := tab.Loopback[len(tab.Loopback)-1]; last.HostPort != single.HostPort {
			t.Errorf("%s: the single port has no listener", name)
		}
		got := nft.Trace(tab.Ruleset(), nft.Packet{In: "eth0", Src: addr("192.0.2.1"), Dst: addr("192.0.2.11"), Proto: nft.UDP, Sport: 40000, Dport: c.publish.Last})
		if want := !c.publish.HostAddr.IsValid(); got.DNAT != want {
			t.Errorf("%s: the last port from outside: %v", name, verdictText(got))
		}
	}
}

// A published port 53 leaves the node's DNS server the addresses that the cluster needs.
func TestPublishedDNS(t *testing.T) {
	l := testLocal()
	l.Gateways = []netip.Addr{addr("10.244.0.1")}
	l.NodeAddrs = append(l.NodeAddrs, l.Gateways...)
	v := state.NewView(state.View{Self: selfID, Publishes: []spec.Publish{pub("", "udp", 53, "10.244.0.2:53")}}, nil, nil)
	rs := Derive(v, l).Ruleset()
	for to, want := range map[string]string{"192.0.2.11": "10.244.0.2", "10.244.0.1": "10.244.0.1", "10.96.0.10": "10.96.0.10"} {
		got, at := nft.Trace(rs, nft.Packet{In: "eth0", Src: addr("192.0.2.1"), Dst: addr(to), Proto: nft.UDP, Sport: 40000, Dport: 53}), addr(to)
		if got.DNAT {
			at = got.Target.Addr()
		}
		if at != addr(want) {
			t.Errorf("a question to %s goes to %s, want %s", to, at, want)
		}
	}
}

// Where a container's network is its gateway for IPv6 alone, 127.0.0.1 stays with the other network.
func TestPublishedForIPv6Alone(t *testing.T) {
	p := pub("", "tcp", 8080, "[fd00:10:244::2]:80")
	p.Source = state.EndpointDocker
	tab := Derive(state.NewView(state.View{Self: selfID, Publishes: []spec.Publish{p}}, nil, nil), testLocal())
	for _, q := range append(tab.Publishes, tab.Loopback...) {
		if !q.HostAddr.Is6() {
			t.Errorf("published for IPv4: %+v", q)
		}
	}
	if len(tab.Publishes) != 1 || len(tab.Loopback) != 1 {
		t.Errorf("published %v, on loopback %v, want one each", tab.Publishes, tab.Loopback)
	}
}

// TestPublishedRange: each port of a range goes to its own.
func TestPublishedRange(t *testing.T) {
	v := state.NewView(state.View{Self: selfID, Publishes: []spec.Publish{
		{Protocol: "tcp", HostPort: 8000, Last: 8010, Target: addr("10.244.0.2"), Port: 9000},
		{Protocol: "udp", HostAddr: addr("192.0.2.11"), HostPort: 5000, Last: 5001, Target: addr("10.244.0.3"), Port: 53},
	}}, nil, nil)
	tab := Derive(v, testLocal())
	if len(tab.Publishes) != 24 || len(tab.Loopback) != 22 || len(tab.Warnings) != 0 {
		t.Fatalf("%d published, %d on loopback, warnings %q; want 24, 22 (those of every address in both IP versions), none", len(tab.Publishes), len(tab.Loopback), tab.Warnings)
	}
	rs := tab.Ruleset()
	for _, c := range []struct {
		proto     uint8
		port, got uint16
	}{{nft.TCP, 8000, 9000}, {nft.TCP, 8010, 9010}, {nft.TCP, 8011, 0}, {nft.TCP, 7999, 0}, {nft.UDP, 5001, 54}} {
		got := nft.Trace(rs, nft.Packet{In: "eth0", Src: addr("192.0.2.1"), Dst: addr("192.0.2.11"), Proto: c.proto, Sport: 40000, Dport: c.port})
		if got.DNAT != (c.got != 0) || got.DNAT && got.Target.Port() != c.got {
			t.Errorf("port %d/%s: %v, want %d", c.port, nft.ProtoName(c.proto), verdictText(got), c.got)
		}
	}
}
