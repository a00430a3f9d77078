package announce

import (
	"net/netip"
	"testing"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

func TestRoutedNeedsNoARP(t *testing.T) {
	p := netip.MustParsePrefix("198.51.100.7/32")
	lan := []state.LAN{{Addr: netip.MustParsePrefix("198.51.100.1/24")}}
	for name, c := range map[string]struct {
		node state.Node
		left int
	}{
		"on a LAN":          {node: state.Node{LANs: lan}, left: 1},
		"static route":      {left: 1},
		"ingress":           {node: state.Node{Web: &state.WebEntry{Addrs: []state.WebAddress{{Addr: p.Addr()}}}}},
		"BGP":               {node: state.Node{Speaker: &state.Speaker{Addrs: []netip.Prefix{p}}}},
		"provider on a LAN": {node: state.Node{LANs: lan, Provider: []state.ProviderClaim{{Prefix: p, Kind: state.ClaimAddress}}}},
	} {
		v := state.NewView(state.View{Nodes: []state.NodeView{{ID: "a", Node: c.node}}}, nil,
			[]*state.ServiceView{{Service: spec.Service{Name: "web", Announce: true, Addresses: []netip.Addr{p.Addr()}}}})
		if got := withoutRouted(v, placement.FloatingIPs(v)); len(got) != c.left {
			t.Errorf("%s: %+v, want %d addresses", name, got, c.left)
		}
	}
}

func TestOwnerWithoutLocalBackend(t *testing.T) {
	web := &state.ServiceView{Service: spec.Service{Name: "web", Outside: spec.PolicyLocal},
		Backends: []state.BackendOf{{Node: "a", Ready: true}}}
	v := state.NewView(state.View{}, nil, []*state.ServiceView{web})
	for owner, want := range map[state.NodeID]int{"a": 0, "b": 1, "": 0} {
		if got := dropping(v, []placement.FloatingIP{{Owner: owner, Services: []string{web.Key()}}}); len(got) != want {
			t.Errorf("owner %q: %v", owner, got)
		}
	}
}
