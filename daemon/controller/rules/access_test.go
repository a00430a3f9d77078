package rules

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// dual has a value for each IP version.
type dual[T netip.Addr | netip.Prefix] [len(nft.Versions)]T

func addrs(v4, v6 string) dual[netip.Addr] {
	return dual[netip.Addr]{netip.MustParseAddr(v4), netip.MustParseAddr(v6)}
}

func subnets(v4, v6 string) dual[netip.Prefix] {
	return dual[netip.Prefix]{netip.MustParsePrefix(v4), netip.MustParsePrefix(v6)}
}

// hostLink is an interface that a random host may have, with a client on it.
type hostLink struct {
	name   string
	own    dual[netip.Prefix]
	client dual[netip.Addr]
	bridge bool
}

var hostLinks = []hostLink{
	{name: "eth0", own: subnets("192.168.1.11/24", "2001:db8:1::11/64"), client: addrs("192.168.1.50", "2001:db8:1::50")},
	{name: "eth1", own: subnets("192.168.2.11/24", "fd02::11/64"), client: addrs("192.168.2.50", "fd02::50")},
	{name: "wan", own: subnets("198.51.100.11/24", "2001:db8:3::11/64"), client: addrs("198.51.100.50", "2001:db8:3::50")},
	{name: "wan", own: subnets("10.19.0.11/16", "fd19::11/64"), client: addrs("10.19.0.50", "fd19::50")},
	{name: "docker0", own: subnets("172.17.0.1/16", "fd17::1/64"), client: addrs("172.17.0.2", "fd17::2"), bridge: true},
	{name: "vmbr1", own: subnets("192.168.56.1/24", "fd56::1/64"), client: addrs("192.168.56.10", "fd56::10"), bridge: true},
}

// randomNode has some of hostLinks, random settings, and three networks with a workload here and one elsewhere.
type randomNode struct {
	view  *state.View
	host  Host
	links []hostLink
}

func workloadOn(network, node int) dual[netip.Addr] {
	return addrs(fmt.Sprintf("10.24%d.%d.5", network, node), fmt.Sprintf("fd00:24%d::%d05", network, node))
}

func vipOf(network int) dual[netip.Addr] {
	return addrs(fmt.Sprintf("10.96.0.2%d", network), fmt.Sprintf("fd00:96::2%d", network))
}

func randomView(r *rand.Rand, links []hostLink) *state.View {
	node := func(id state.NodeID, at string) state.NodeView {
		return state.NodeView{ID: id, Self: id == "self", Node: state.Node{Name: string(id), Advertise: netip.MustParseAddr(at)}}
	}
	v := state.View{Self: "self", Nodes: []state.NodeView{node("other", "192.168.1.12"), node("self", "192.168.1.11")},
		Trust: state.Trust{Closed: r.IntN(5) > 0, Chosen: true}}
	var services []*state.ServiceView
	for i, name := range []string{"a-pods", "b-shop", "c-vault"} {
		ranges := subnets(fmt.Sprintf("10.24%d.0.0/16", i), fmt.Sprintf("fd00:24%d::/112", i))
		v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: name, Overlay: spec.OverlayVXLAN,
			TunnelID: uint32(i + 1), Prefix: ranges[nft.V4], Prefix6: ranges[nft.V6], Internal: name == "c-vault"}})
		s := &state.ServiceView{VIP: vipOf(i)[nft.V4], VIP6: vipOf(i)[nft.V6],
			Service: spec.Service{Name: name, Namespace: "default", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}}
		for _, a := range workloadOn(i, 2) {
			s.Backends = append(s.Backends, state.BackendOf{Addr: a, Targets: []uint16{80}, Ready: true})
		}
		services = append(services, s)
	}
	if r.IntN(2) == 0 {
		v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: "d-home", Overlay: spec.OverlayLAN,
			Prefix: links[0].own[nft.V4].Masked(), Peers: []string{"b-shop", "c-vault"}}})
	}
	for _, l := range links {
		if r.IntN(4) == 0 {
			v.Trust.Rules = append(v.Trust.Rules, state.TrustRule{Prefix: l.own[r.IntN(2)].Masked(), Deny: r.IntN(2) == 0})
		}
	}
	return state.NewView(v, nil, services)
}

func newRandomNode(r *rand.Rand) *randomNode {
	n := &randomNode{host: Host{Plan: new(overlay.Plan)}}
	facts := access.Host{Node: "self", Docker: access.Docker{Bridges: []string{"docker0"}, SetUp: r.IntN(2) == 0}}
	local := &n.host.Local
	local.UnderlayDev = "eth0"
	local.Devices = map[string]host.Device{}
	local.ServiceRange = netip.MustParsePrefix("10.96.0.0/12")
	local.ServiceRange6 = netip.MustParsePrefix("fd00:96::/108")
	for i, l := range hostLinks {
		if i > 0 && r.IntN(3) == 0 {
			continue
		}
		n.links = append(n.links, l)
		device := local.Devices[l.name]
		for _, p := range l.own {
			facts.Addrs = append(facts.Addrs, access.Address{Interface: l.name, Prefix: p})
			device.Addrs = append(device.Addrs, p)
			n.host.Addrs = append(n.host.Addrs, p.Addr())
			if !l.bridge {
				local.Reachable = append(local.Reachable, p.Addr())
			}
		}
		local.Devices[l.name] = host.Device{MAC: "02:00:00:00:00:01", Addrs: device.Addrs, Bridge: l.bridge}
	}
	if r.IntN(2) == 0 {
		facts.BGP = access.BGP{Peers: n.links[r.IntN(len(n.links))].client[:1], Networks: []string{"a-pods"}, Services: r.IntN(2) == 0}
	}
	n.view = randomView(r, n.links)
	n.host.Clients = access.Derive(n.view, facts)
	return n
}

func (n *randomNode) ruleset() nft.Ruleset {
	l := lb.Local{Self: "self", NodeAddrs: n.host.Addrs, Range: n.host.Local.ServiceRange, Range6: n.host.Local.ServiceRange6,
		Boundary: boundary(n.view, &n.host)}
	l.VIPBlocks = []netip.Prefix{l.Range, l.Range6}
	for i, nw := range n.view.Networks[:3] {
		own := workloadOn(i, 1)
		l.Bridges = append(l.Bridges, lb.BridgeInfo{Network: nw.Name, Name: "nn-" + nw.Name, Prefix: nw.Prefix, Prefix6: nw.Prefix6,
			Internal: nw.Internal, Own: []netip.Prefix{access.Single(own[nft.V4]), access.Single(own[nft.V6])}})
		l.Links = append(l.Links, "nv-"+nw.Name)
		l.ClusterPrefixes = append(l.ClusterPrefixes, nw.Ranges()...)
		for _, p := range nw.Ranges() {
			l.Boundary.Routes = append([]nft.Route{{Device: "nv-" + nw.Name, Prefix: p}}, l.Boundary.Routes...)
		}
	}
	return lb.Derive(n.view, l).Ruleset()
}

// TestRulesFollowAccess: on seeded random hosts, the rules pass a client's first packet exactly if package access allows it.
func TestRulesFollowAccess(t *testing.T) {
	passed := map[bool]int{}
	for seed := range uint64(200) {
		n := newRandomNode(rand.New(rand.NewPCG(seed, 0)))
		rules, clients := n.ruleset(), n.host.Clients
		check := func(p nft.Packet, want access.Verdict) {
			got := nft.Trace(rules, p)
			passed[want.Allowed]++
			if (got.Action == "accept") != want.Allowed {
				t.Fatalf("seed %d: %s on %s to %s: %s by %v, but %+v", seed, p.Src, p.In, p.Dst, got.Action, got.Path, want)
			}
		}
		sources := slices.Clone(n.links)
		if !slices.Contains(clients.Denied, "eth0") { // there, any other source address counts as forged
			sources = append(sources, hostLink{name: "eth0", client: addrs("32.0.0.1", "2001:db8:ff::7")})
		}
		for _, from := range sources {
			for _, v := range nft.Versions {
				p := nft.Packet{In: from.name, Src: from.client[v], Proto: nft.TCP, Sport: 40000, Dport: 80}
				for i := range n.view.Networks[:3] {
					network := &n.view.Networks[i].Network
					for _, p.Dst = range []netip.Addr{workloadOn(i, 1)[v], workloadOn(i, 2)[v]} {
						check(p, clients.Routed(p.Src, access.Destination{Network: network}))
					}
					p.Dst = vipOf(i)[v]
					check(p, clients.Routed(p.Src, access.Destination{Network: network, VIP: true}))
				}
				for _, to := range n.links {
					if p.Dst = to.client[v]; to.name != from.name && !clients.Settings.Open {
						check(p, clients.Judge(p.Src, access.Transit))
					}
				}
				p.Dst, p.Proto, p.Dport, p.VNI = hostLinks[0].own[v].Addr(), nft.UDP, spec.DefaultTunnelPort, 1
				check(p, clients.Judge(p.Src, access.Tunnel))
			}
		}
	}
	if min(passed[true], passed[false]) < 1000 {
		t.Errorf("too few cases of one verdict: %v", passed)
	}
}
