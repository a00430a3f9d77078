package inventory

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/spec"
)

// An elected node does not claim an announcement that is not in effect.
func TestPendingAnnouncements(t *testing.T) {
	addr, prefix := netip.MustParseAddr, netip.MustParsePrefix
	self := state.NodeView{ID: "a", Self: true, Node: state.Node{LANs: []state.LAN{{Addr: prefix("192.168.1.11/24")}},
		Speaker: &state.Speaker{Addrs: []netip.Prefix{prefix("0.0.0.0/0"), prefix("::/0")}, Up4: true}}}
	web := &state.ServiceView{Service: spec.Service{Name: "web", Announce: true,
		Addresses: []netip.Addr{addr("192.168.1.200"), addr("192.168.1.201"), addr("198.51.100.1"), addr("2001:db8::1")}},
		Backends: []state.BackendOf{{Addr: addr("10.244.0.2"), Ready: true}, {Addr: addr("fd00::2"), Ready: true}}}
	v := state.NewView(state.View{Self: "a", Nodes: []state.NodeView{self}}, nil, []*state.ServiceView{web})
	floating := placement.FloatingIPs(v)
	var got []string
	for _, p := range AnnouncedPrefixes(v, []announce.AddressStatus{{FloatingIP: floating[0], Mine: true, State: "announced"},
		{FloatingIP: floating[1], Mine: true, State: "probing"}}) {
		got = append(got, p.Method+" "+p.State+":"+p.Why)
	}
	if diff := cmp.Diff([]string{"arp announced:", "arp pending:probing", "bgp announced:",
		"bgp pending:no BGP session for its IP version is up"}, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
