package dhcp

import (
	"net/netip"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"
)

func TestPoolOf(t *testing.T) {
	var r relayed
	var pools []*listener
	for _, sc := range []*Scope{
		{Network: "one", Subnets: []Subnet{pods}, Relays: []netip.Addr{gateway, ip("203.0.113.1"), ip("198.51.100.1")}},
		{Network: "two", Subnets: []Subnet{{Prefix: blockTwo}}, Relays: []netip.Addr{ip("198.51.100.1"), ip("203.0.113.1")}},
	} {
		l := &listener{}
		l.scope.Store(sc)
		pools = append(pools, l)
	}
	r.pools.Store(&pools)
	link := func(a string) dhcpv4.Modifier { return option(82, append([]byte{5, 4}, ip(a).AsSlice()...)...) }
	const discover, request = dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeRequest
	client := ip("198.51.100.7")
	for _, tt := range []struct {
		name string
		m    *dhcpv4.DHCPv4
		src  netip.Addr
		want string
	}{
		{"relay", msg(discover, macA, giaddr("192.0.2.1")), blocked, "one"},
		{"relay of two LANs: the one that it is in", msg(discover, macA, giaddr("198.51.100.1")), blocked, "two"},
		{"relay with an address of another subnet", msg(discover, macA, giaddr("203.0.113.1")), blocked, "one"},
		{"link selection", msg(discover, macA, giaddr("203.0.113.1"), link("198.51.100.0")), blocked, "two"},
		{"link selection of another LAN than the relay's", msg(discover, macA, giaddr("192.0.2.1"), link("198.51.100.0")), blocked, ""},
		{"relay that is not listed", msg(discover, macA, giaddr("192.0.2.2")), blocked, ""},
		{"renewal", msg(request, macA, ciaddr(client)), client, "two"},
		{"renewal for another machine", msg(request, macA, ciaddr(client)), blocked, ""},
		{"renewal from elsewhere", msg(request, macA, ciaddr(ip("203.0.113.7"))), ip("203.0.113.7"), ""},
		{"no new address without a relay", msg(discover, macA, ciaddr(client)), client, ""},
	} {
		got := ""
		if l := r.poolOf(tt.m, tt.src); l != nil {
			got = l.scope.Load().Network
		}
		if got != tt.want {
			t.Errorf("%s: network %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestRefusalBehindRelay(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macB)
	shared(b)
	b.scope.Relays = []netip.Addr{gateway}
	// No broadcast would reach a client that renews by the routers.
	if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, ciaddr(addr), clientID("other"))); out.action != actNak ||
		out.to.addr != netip.AddrPortFrom(addr, clientPort) {
		t.Errorf("renewal of another's lease: %s to %s", out.action, out.to.addr)
	}
	if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, giaddr("192.0.2.1"), requested(ip("203.0.113.7")))); out.action != actNak {
		t.Errorf("address of another LAN: %s", out.action)
	}
}
