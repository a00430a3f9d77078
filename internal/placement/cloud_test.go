package placement

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestProviderElection: node a took a /64 last. Its addresses move together.
func TestProviderElection(t *testing.T) {
	prefix := netip.MustParsePrefix("2001:db8:7::/64")
	web, mail := netip.MustParseAddr("2001:db8:7::1"), netip.MustParseAddr("2001:db8:7::2")
	for name, c := range map[string]struct {
		change func(a, b *state.NodeView)
		owner  state.NodeID
		why    string
	}{
		"stays":       {change: func(_, _ *state.NodeView) {}, owner: "a"},
		"higher term": {change: func(_, b *state.NodeView) { b.Provider[0].Term = 3 }, owner: "b"},
		"dead":        {change: func(a, _ *state.NodeView) { a.State = state.Dead }, owner: "b"},
		"drained":     {change: func(a, _ *state.NodeView) { a.Drain = &state.Drain{} }, owner: "b"},
		"unfit":       {change: func(a, _ *state.NodeView) { a.Unfit = state.RoleIngress }, owner: "b"},
		"no gateway": {owner: "b", change: func(a, _ *state.NodeView) {
			a.Fitness.Checks = []state.FitnessCheck{{Kind: state.FaultGateway, Uplink: true,
				Scope: netip.MustParsePrefix("2001:db8::/64"), Penalty: state.PenaltyConfirmed}}
		}},
		"no ingress":       {change: func(a, _ *state.NodeView) { a.Web = nil }, owner: "b"},
		"on its interface": {change: func(_, b *state.NodeView) { b.Addrs = []netip.Addr{web} }, owner: "a"},
		"program fails":    {change: func(a, b *state.NodeView) { a.Drain, b.Provider[0].Failed = &state.Drain{}, true }, owner: "a"},
		"the nodes' own":   {change: func(a, _ *state.NodeView) { a.Advertise = mail.Next() }, why: "address of a node"},
	} {
		node := func(id string, term uint64) state.NodeView {
			return state.NodeView{ID: state.NodeID(id), State: state.Alive, Node: state.Node{Name: id, Features: state.Features(),
				Advertise: netip.MustParseAddr("2001:db8::" + id), Web: &state.WebEntry{Addrs: []state.WebAddress{{Addr: web}}},
				Provider: []state.ProviderClaim{{Prefix: prefix, Kind: state.ClaimAddress, Term: term}}}}
		}
		nodes := []state.NodeView{node("a", 2), node("b", 1)}
		c.change(&nodes[0], &nodes[1])
		service := &state.ServiceView{Service: spec.Service{Name: "mail", Addresses: []netip.Addr{mail}}}
		got := FloatingIPs(state.NewView(state.View{Nodes: nodes}, nil, []*state.ServiceView{service}))
		if len(got) != 2 {
			t.Errorf("%s: %+v", name, got)
		}
		for _, f := range got {
			if !f.Provider || f.Owner != c.owner || !strings.Contains(f.Why, c.why) {
				t.Errorf("%s: %+v, want owner %q", name, f, c.owner)
			}
		}
	}
}

func TestProviderFollowsLocalBackend(t *testing.T) {
	prefix := netip.MustParsePrefix("198.51.100.7/32")
	var nodes []state.NodeView
	for term, id := range []state.NodeID{"a", "b"} {
		nodes = append(nodes, state.NodeView{ID: id, State: state.Alive, Node: state.Node{Features: state.Features(),
			Provider: []state.ProviderClaim{{Prefix: prefix, Kind: state.ClaimAddress, Term: uint64(term)}}}})
	}
	web := &state.ServiceView{Service: spec.Service{Name: "web", Addresses: []netip.Addr{prefix.Addr()}}}
	mail := &state.ServiceView{Service: spec.Service{Name: "mail", Addresses: web.Addresses, Outside: spec.PolicyLocal},
		Backends: []state.BackendOf{{Node: "a", Addr: netip.MustParseAddr("10.244.0.2"), Ready: true}}}
	v := state.NewView(state.View{Nodes: nodes}, nil, []*state.ServiceView{mail, web})
	if got := FloatingIPs(v); got[0].Owner != "a" || len(Gaps(v, got)) > 0 {
		t.Errorf("got %+v, want the node with the backend of mail", got)
	}
}
