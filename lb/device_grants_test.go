package lb

import (
	"net/netip"
	"slices"
	"testing"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// TestDeviceGrants: the laptop has all ports of the nodes, the phone has this node's LAN and the internet.
func TestDeviceGrants(t *testing.T) {
	v := testView()
	all := []spec.PolicyPort{{Protocol: "tcp", First: 1, Last: 65535}, {Protocol: "udp", First: 1, Last: 65535}}
	v = state.NewView(state.View{
		Rev: 9, Self: selfID, Networks: v.Networks, DeviceRange: pfx("10.95.0.0/20"),
		Encryption: state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange},
		Nodes: []state.NodeView{{ID: selfID, Self: true, Node: state.Node{Name: "n1", Advertise: addr("192.0.2.11")}},
			{ID: otherID, Node: state.Node{Name: "n2", Advertise: addr("192.0.2.1")},
				WireGuard: &state.WireGuard{Port: 7947, Public: []netip.AddrPort{ap("198.51.100.1:7947")}},
				Blocks:    []state.Block{{Network: "pods", Prefix: pfx("10.244.1.0/24")}}}},
		Devices: []state.DeviceView{
			{Device: &state.Device{Name: "laptop", Node: selfID, Addr: addr(laptop), Grants: spec.DeviceGrants{HostPorts: all}}},
			{Device: &state.Device{Name: "phone", Node: selfID, Addr: addr(phone), Grants: spec.DeviceGrants{Exit: true}},
				Routes: []state.DeviceRoute{{Here: true, To: []netip.Prefix{pfx("172.30.0.0/16"), pfx("192.0.2.0/24"), pfx("198.0.0.0/8")}},
					{To: []netip.Prefix{pfx("192.168.1.0/24")}}}}},
	}, nil, slices.Collect(v.Services()))
	l := testLocal()
	l.DeviceLink, l.ClusterPrefixes = "nw-cluster", append(l.ClusterPrefixes, v.DeviceRange)
	l.Encryption.Tunnels = map[string]string{"pods": "nn-vx1"}
	l.Boundary.Routes = []nft.Route{{Device: "nn-vx1", Prefix: pfx("10.244.1.0/24")}}
	rs := Derive(v, l).Ruleset()
	const wg = "nw-cluster"
	for name, c := range map[string]struct{ in, src, dst, want string }{
		"a port here":                    {wg, laptop, "192.0.2.11:22/tcp", "accept"},
		"a port of another node":         {wg, laptop, "10.244.1.1:22/tcp", "accept clamp"},
		"the tunnels here":               {wg, laptop, "192.0.2.11:4789/udp", "drop"},
		"the membership here":            {wg, laptop, "10.244.0.1:7946/udp", "drop"},
		"a node beside the tunnel":       {wg, laptop, "192.0.2.1:22/tcp", "drop"},
		"that port of a workload":        {wg, laptop, "10.244.1.2:22/tcp", "drop"},
		"that port on the LAN":           {wg, laptop, "192.0.2.50:22/tcp", "drop"},
		"the LAN":                        {wg, phone, "192.0.2.50:445/tcp", "accept masquerade"},
		"the internet":                   {wg, phone, "198.51.100.9:443/tcp", "accept masquerade"},
		"a node on that LAN":             {wg, phone, "192.0.2.1:443/tcp", "drop"},
		"a node's public address":        {wg, phone, "198.51.100.1:443/tcp", "drop"},
		"this node":                      {wg, phone, "192.0.2.11:22/tcp", "drop"},
		"a network within the prefix":    {wg, phone, "172.30.0.2:80/tcp", "drop"},
		"a far LAN by the default route": {wg, phone, "192.168.1.50:445/tcp", "drop"},
		"from the LAN":                   {"eth0", "192.0.2.50", phone + ":80/tcp", "drop"},
	} {
		if v := nft.Trace(rs, packet(c.in, c.src, c.dst)); verdictText(v) != c.want {
			t.Errorf("%s: %s by %v, want %s", name, verdictText(v), v.Path, c.want)
		}
	}
}

// TestAliasIsForTheCluster: a neighbour of the site's member must not use it as a router to the backend.
func TestAliasIsForTheCluster(t *testing.T) {
	v, nas := testView(), svc("nas", "10.96.0.50", "tcp", 80, 0, "192.168.1.50:5000")
	nas.Backends[0].Node, nas.Backends[0].Site = "", &state.BackendSite{Here: true, Inbound: addr("248.1.2.3")}
	rs := Derive(state.NewView(state.View{Self: selfID, Networks: v.Networks}, nil, []*state.ServiceView{nas}), testLocal()).Ruleset()
	if v := nft.Trace(rs, packet("nn-vx1", "10.244.1.1", "248.1.2.3:5000/tcp")); v.Target != ap("192.168.1.50:5000") || !v.Masquerade {
		t.Errorf("from another node: %s", verdictText(v))
	}
	for _, p := range []nft.Packet{packet("eth0", "192.0.2.50", "248.1.2.3:5000/tcp"), packet("nn-vx1", "10.244.1.1", "248.1.2.3:22/tcp")} {
		if v := nft.Trace(rs, p); v.DNAT && v.Action == "accept" {
			t.Errorf("%s to port %d: %s", p.Src, p.Dport, verdictText(v))
		}
	}
}

// TestWithdrawnGrant: the rules reset a connection that no grant covers, and stop the datagrams of a program on the node.
func TestWithdrawnGrant(t *testing.T) {
	rs := deviceTable().Ruleset()
	for name, c := range map[string]struct{ in, src, dst, want string }{
		"to a workload of its network":   {"nw-cluster", laptop, "10.244.0.2:80/tcp", "accept"},
		"to a workload of another one":   {"nw-cluster", laptop, "172.30.0.2:80/tcp", "reset"},
		"from a workload of another one": {"nn-t1", "172.30.0.2", laptop + ":40001/tcp", "reset"},
		"from a machine on the LAN":      {"eth0", "192.0.2.50", laptop + ":40001/tcp", "reset"},
		"datagrams of a workload":        {"nn-t0", "10.244.0.2", laptop + ":40001/udp", "accept"},
		"datagrams of its node":          {"", "192.0.2.11", laptop + ":40001/udp", "drop"},
	} {
		p := packet(c.in, c.src, c.dst)
		p.State = nft.Established
		if v := nft.Trace(rs, p); v.Action != c.want {
			t.Errorf("%s: %s by %v, want %s", name, v.Action, v.Path, c.want)
		}
	}
}
