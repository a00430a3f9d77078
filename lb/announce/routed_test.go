package announce

import (
	"net/netip"
	"slices"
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

func TestAddressThatCannotBeServed(t *testing.T) {
	at := addrN(200)
	for name, c := range map[string]struct {
		owner   state.NodeID
		backend string
		want    []string
	}{
		"at its backend":   {owner: "a", backend: "10.244.0.2"},
		"at no node":       {backend: "10.244.0.2"},
		"at another node":  {owner: "b", backend: "10.244.0.2", want: []string{noLocalBackend.Name}},
		"other IP version": {owner: "a", backend: "fd00::2", want: []string{otherVersion.Name}},
	} {
		web := &state.ServiceView{Service: spec.Service{Name: "web", Outside: spec.PolicyLocal, Addresses: []netip.Addr{at}},
			Backends: []state.BackendOf{{Node: "a", Addr: netip.MustParseAddr(c.backend), Ready: true}}}
		v := state.NewView(state.View{}, nil, []*state.ServiceView{web})
		floating := placement.FloatingIP{Addr: at, Role: state.RoleService, Owner: c.owner,
			Order: []placement.Candidate{{Node: "a"}, {Node: "b"}}}
		var got []string
		for _, p := range dropping(v, []placement.FloatingIP{floating}) {
			got = append(got, p.Code)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: problems %v, want %v", name, got, c.want)
		}
	}
}
