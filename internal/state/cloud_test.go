package state

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/spec"
)

// TestProviderElection: node a took a /64 last. Its addresses move together.
func TestProviderElection(t *testing.T) {
	prefix := netip.MustParsePrefix("2001:db8:7::/64")
	web, mail := netip.MustParseAddr("2001:db8:7::1"), netip.MustParseAddr("2001:db8:7::2")
	for name, c := range map[string]struct {
		change func(a, b *NodeView)
		owner  NodeID
		why    string
	}{
		"stays":            {change: func(_, _ *NodeView) {}, owner: "a"},
		"higher term":      {change: func(_, b *NodeView) { b.Provider[0].Term = 3 }, owner: "b"},
		"dead":             {change: func(a, _ *NodeView) { a.State = Dead }, owner: "b"},
		"drained":          {change: func(a, _ *NodeView) { a.Drain = &Drain{} }, owner: "b"},
		"unfit":            {change: func(a, _ *NodeView) { a.Unfit = RoleIngress }, owner: "b"},
		"no ingress":       {change: func(a, _ *NodeView) { a.Web = nil }, owner: "b"},
		"on its interface": {change: func(_, b *NodeView) { b.Addrs = []netip.Addr{web} }, owner: "a"},
		"program fails":    {change: func(a, b *NodeView) { a.Drain, b.Provider[0].Failed = &Drain{}, true }, owner: "a"},
		"the nodes' own":   {change: func(a, _ *NodeView) { a.Advertise = mail.Next() }, why: "address of a node"},
		"older member":     {change: func(a, _ *NodeView) { a.Features = nil }, why: "newer nodenet on a"},
	} {
		node := func(id string, term uint64) NodeView {
			return NodeView{ID: NodeID(id), State: Alive, Node: Node{Name: id, Features: Features(),
				Advertise: netip.MustParseAddr("2001:db8::" + id), Web: &WebEntry{Addrs: []WebAddress{{Addr: web}}},
				Provider: []ProviderClaim{{Prefix: prefix, Kind: ClaimAddress, Term: term}}}}
		}
		nodes := []NodeView{node("a", 2), node("b", 1)}
		c.change(&nodes[0], &nodes[1])
		service := &ServiceView{Service: spec.Service{Name: "mail", Addresses: []netip.Addr{mail}}}
		got := NewView(View{Nodes: nodes}, nil, []*ServiceView{service}).FloatingIPs()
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
	var nodes []NodeView
	for term, id := range []NodeID{"a", "b"} {
		nodes = append(nodes, NodeView{ID: id, State: Alive, Node: Node{Features: Features(),
			Provider: []ProviderClaim{{Prefix: prefix, Kind: ClaimAddress, Term: uint64(term)}}}})
	}
	web := &ServiceView{Service: spec.Service{Name: "web", Addresses: []netip.Addr{prefix.Addr()}}}
	mail := &ServiceView{Service: spec.Service{Name: "mail", Addresses: web.Addresses, Outside: spec.PolicyLocal},
		Backends: []BackendOf{{Node: "a", Ready: true}}}
	got := NewView(View{Nodes: nodes}, nil, []*ServiceView{mail, web}).FloatingIPs()
	if got[0].Owner != "a" || mail.DropsAt("a") || !mail.DropsAt("b") || web.DropsAt("b") {
		t.Errorf("got %+v, want the node with the backend of mail", got)
	}
}
