package lb

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/test/repo/budget"
)

// plainNode returns the rules of a node with one network, one peer and some services, and their copies.
func plainNode(services ...*state.ServiceView) (own, copies nft.Ruleset) {
	pods, lan := pfx("10.244.0.0/16"), pfx("192.0.2.0/24")
	node := func(id state.NodeID, at string) state.NodeView {
		return state.NodeView{ID: id, Node: state.Node{Name: string(id), Advertise: addr(at),
			VTEPMAC: id.VTEPMAC(), ReturnMarks: 0xff000000}}
	}
	v := state.NewView(state.View{Self: selfID, Nodes: []state.NodeView{node(selfID, "192.0.2.11"), node("other", "192.0.2.12")},
		Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Prefix: pods}}}}, nil, services)
	table := Derive(v, Local{
		Self: selfID, Range: pfx("10.96.0.0/12"), Resolver: addr("10.96.0.10"), StandIns: []netip.Addr{addr("10.244.1.1")},
		Marks: 0xff000000, DirectReplies: len(services) == 0, held: true,
		NodeAddrs: []netip.Addr{addr("192.0.2.11")}, ClusterPrefixes: []netip.Prefix{pods, pfx("10.96.0.0/12")},
		Bridges: []BridgeInfo{{Network: "pods", Name: "nn-pods", Prefix: pods, Own: []netip.Prefix{pfx("10.244.0.0/24")},
			Masquerade: true}},
		Links: []string{"nv-pods"},
		Boundary: filter.Boundary{Tunnels: []filter.Tunnel{{Port: 4789, VNI: 1}},
			Trusted: []netip.Prefix{pods, lan}, Routes: []nft.Route{{Device: "nv-pods", Prefix: pods}}},
	})
	h := hold{tunnels: []netip.AddrPort{ap("192.0.2.11:4789")}}
	copies = table.full()
	copies.Tables = h.tables(&table, copies)
	return table.Ruleset(), pruned(copies)
}

// TestPacketBudgets counts the rules that a packet passes on one node.
func TestPacketBudgets(t *testing.T) {
	web := svc("web", "10.96.0.20", "tcp", 80, 30080, "10.244.1.2:8080")
	first := packet("nn-pods", "10.244.0.2", "10.244.1.2:8080/tcp")
	later := first
	later.State = nft.Established
	later.Original = true
	tunnel := packet("eth0", "192.0.2.12", "192.0.2.11:4789/udp")
	tunnel.State = nft.Untracked
	trace := func(p nft.Packet, services ...*state.ServiceView) (rules, hooks int) {
		own, copies := plainNode(services...)
		a, b := nft.Trace(own, p), nft.Trace(copies, p)
		if a.Action != "accept" {
			t.Errorf("%+v: %s by %v", p, a.Action, a.Path)
		}
		return a.Rules + b.Rules, a.Hooks + b.Hooks
	}
	for name, c := range map[string]struct {
		p        nft.Packet
		services []*state.ServiceView
	}{
		"rules for an established packet, no service":    {p: later},
		"rules for an established packet, with services": {later, []*state.ServiceView{web}},
		"rules for a tunnel's packet, with services":     {tunnel, []*state.ServiceView{web}},
		"rules for a new connection, no service":         {p: first},
		"rules for a new connection to a service": {packet("nn-pods", "10.244.0.2", "10.96.0.20:80/tcp"),
			[]*state.ServiceView{web}},
	} {
		rules, _ := trace(c.p, c.services...)
		budget.Check(t, name, rules)
	}
	_, hooks := trace(later, web)
	budget.Check(t, "base chains for an established packet", hooks)
}
