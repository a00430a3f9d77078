package drain

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestFateOfInboundConnections(t *testing.T) {
	addr, prefix := netip.MustParseAddr, netip.MustParsePrefix
	node := func(id state.NodeID, own, announces string) state.NodeView {
		return state.NodeView{ID: id, State: state.Alive, Node: state.Node{Advertise: addr(own),
			LANs: []state.LAN{{Addr: prefix(own + "/24")}}, ServiceRange: prefix("10.96.0.0/12"),
			Speaker: &state.Speaker{Addrs: []netip.Prefix{prefix(announces)}, Services: true, Up4: true}}}
	}
	nodes := []state.NodeView{node("a", "192.168.1.11", "198.51.100.0/24"), node("b", "192.168.1.12", "198.51.100.0/25")}
	nodes[0].Self, nodes[0].Drain = true, &state.Drain{At: 1}
	const client, here, there = "203.0.113.10", "10.244.1.2", "10.244.2.2"
	backends := []state.BackendOf{{Addr: addr(there), Node: "b", Ready: true}}
	v := state.NewView(state.View{Self: "a", Nodes: nodes, DeviceRange: prefix("10.200.0.0/24"),
		Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Prefix: prefix("10.244.0.0/16")}}}},
		[]*state.EndpointView{{Owner: "a", Endpoint: &state.Endpoint{Network: "pods", Addrs: []netip.Addr{addr(here)}}}},
		[]*state.ServiceView{
			{Backends: backends, Service: spec.Service{Name: "lan", Announce: true, Addresses: []netip.Addr{addr("192.168.1.200")}}},
			{Backends: backends, Service: spec.Service{Name: "routed",
				Addresses: []netip.Addr{addr("198.51.100.1"), addr("198.51.100.200"), addr("192.0.2.1"), addr("2001:db8::1")}}}})
	in := inboundOf(v, &v.Nodes[0])
	for name, c := range map[string]struct {
		client, dst, backend string
		want                 fate
	}{
		"ARP":                      {client, "192.168.1.200", there, floats},
		"BGP":                      {client, "198.51.100.1", there, withdrawn},
		"BGP from this node alone": {client, "198.51.100.200", there, stays},
		"service range":            {client, "10.96.0.9", there, withdrawn},
		"static":                   {client, "192.0.2.1", there, static},
		"static, IPv6":             {"2001:db8:9::1", "2001:db8::1", "fd00::2", static},
		"static, local backend":    {client, "192.0.2.1", here, stays},
		"node port":                {client, "192.168.1.11", there, direct},
		"published port":           {client, "192.168.1.11", here, stays},
		"from a workload":          {here, "10.96.0.9", there, stays},
		"from the node's bridge":   {"10.244.1.1", "10.96.0.9", there, stays},
		"from the node":            {"192.168.1.11", "198.51.100.1", there, stays},
		"from a device":            {"10.200.0.2", "10.96.0.9", there, stays},
	} {
		_, got := in.classify(addr(c.client), netip.AddrPortFrom(addr(c.dst), 80), netip.AddrPortFrom(addr(c.backend), 80))
		if got != c.want {
			t.Errorf("%s: fate %d, want %d", name, got, c.want)
		}
	}
	if kept := in.kept(); len(kept) != 1 || kept[0].Name != "198.51.100.200" {
		t.Errorf("keeps %v, want 198.51.100.200", kept)
	}
}
