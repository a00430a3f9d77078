package announce

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
)

func TestDNSOwner(t *testing.T) {
	// Three nodes, of which the first n name the address. Their order for it is node2, node3, node1.
	naming := func(n int) []state.NodeView {
		list := nodes(3)
		for i := range n {
			list[i].DHCP = []state.DHCPLAN{{Network: "home", DNSAddress: addrN(202)}}
		}
		return list
	}
	drained, offLAN, own := naming(3), naming(1), naming(2)
	drained[1].Drain = &state.Drain{}
	offLAN[0].LANs = nil
	own[2].Addrs = append(own[2].Addrs, addrN(202))
	for name, tt := range map[string]struct {
		nodes []state.NodeView
		want  string
	}{
		"all name it":             {naming(3), "node2"},
		"only those that name it": {naming(1), "node1"},
		"the holder is dead":      {dead(naming(3), 2), "node3"},
		"the holder is drained":   {drained, "node3"},
		"all are dead":            {dead(naming(2), 1, 2), "no node with this `dns_address` is alive"},
		"none is on its LAN":      {offLAN, "no node with this `dns_address` has an interface"},
		"a node has it":           {own, "node node3 has it"},
	} {
		if got := owner(viewOf(3, tt.nodes)); !strings.HasPrefix(got, tt.want) {
			t.Errorf("%s: %s, want %s", name, got, tt.want)
		}
	}
}

func TestLeasedDNSAddressIsNotAnnounced(t *testing.T) {
	list := nodes(1)
	list[0].DHCP = []state.DHCPLAN{{Network: "home", DNSAddress: addrN(202)}}
	free := viewOf(1, list)
	guest := &state.Endpoint{ID: "lease", Network: "home", Name: "guest", Addrs: []netip.Addr{addrN(202)}}
	leased := state.NewView(state.View{Rev: 2, Self: free.Self, Nodes: free.Nodes},
		[]*state.EndpointView{{Endpoint: guest, Owner: idN(1), Lease: true}}, nil)
	if got := owner(leased); !strings.HasPrefix(got, "leased to guest") {
		t.Errorf("owner: %s, want none because of the lease", got)
	}
	if unaffected(free, leased) || unaffected(leased, free) {
		t.Error("the plan does not follow the lease")
	}
}

// TestCandidateWithoutAddress: it counts once its bridge is on the LAN.
func TestCandidateWithoutAddress(t *testing.T) {
	for attached, want := range map[bool]int{false: 1, true: 2} {
		list := nodes(2)
		list[0].LANs = nil
		for i := range list {
			list[i].DHCP = []state.DHCPLAN{{Network: "home", DNSAddress: addrN(202), Attached: attached}}
		}
		if got := Elect(viewOf(1, list)).Addrs[0].Order; len(got) != want {
			t.Errorf("attached: %t: candidates %v, want %d", attached, got, want)
		}
	}
}
