package rules

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// siteNode has addresses on one link, behind a router of its own.
func siteNode(name string, nat bool, addrs string) state.NodeView {
	mac := []byte{2, 0, 0, 0, 0, name[0]}
	n := state.NodeView{ID: state.NodeID(name), State: state.Alive, WireGuard: &state.WireGuard{NAT: nat},
		Node: state.Node{Name: name, Router: []byte{2, 0, 0, 0, 1, name[0]}}}
	for text := range strings.FieldsSeq(addrs) {
		p := netip.MustParsePrefix(text)
		if !n.Advertise.IsValid() {
			n.Advertise = p.Addr()
		}
		if p.IsSingleIP() {
			n.Addrs = append(n.Addrs, p.Addr())
		} else {
			n.LANs = append(n.LANs, state.LAN{Addr: p, MAC: mac})
		}
	}
	return n
}

// siteRules returns the rules and clients of the first node. A service has port 80 on some external addresses.
func siteRules(nodes []state.NodeView, deny, external string) (nft.Ruleset, *access.Clients) {
	self := &nodes[0]
	self.Self = true
	web := &state.ServiceView{Service: spec.Service{Name: "web", Namespace: "default",
		Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}}
	for text := range strings.FieldsSeq(external) {
		web.Addresses = append(web.Addresses, netip.MustParseAddr(text))
	}
	for _, a := range []string{"10.244.2.5", "fd00:10:244::205"} {
		web.Backends = append(web.Backends, state.BackendOf{Addr: netip.MustParseAddr(a), Targets: []uint16{80}, Ready: true})
	}
	view := state.View{Self: self.ID, Nodes: nodes, Trust: state.Trust{Closed: true},
		Encryption: state.Encryption{Phase: state.PhaseOn, Range: state.DefaultTunnelRange}}
	for text := range strings.FieldsSeq(deny) {
		view.Trust.Rules = append(view.Trust.Rules, state.TrustRule{Prefix: netip.MustParsePrefix(text), Deny: true})
	}
	v := state.NewView(view, nil, []*state.ServiceView{web})

	eth0 := host.Device{MAC: "02:00:00:00:00:01"}
	for _, l := range self.LANs {
		eth0.Addrs = append(eth0.Addrs, l.Addr)
	}
	for _, a := range self.Addrs {
		eth0.Addrs = append(eth0.Addrs, access.Single(a))
	}
	var addrs []access.Address
	for _, p := range eth0.Addrs {
		addrs = append(addrs, access.Address{Interface: "eth0", Prefix: p})
	}
	h := Host{Plan: new(overlay.Plan), Clients: access.Derive(v, access.Host{Node: self.Name, Addrs: addrs})}
	h.Local.UnderlayDev = "eth0"
	h.Local.Devices = map[string]host.Device{"eth0": eth0}
	return lb.Derive(v, lb.Local{Self: self.ID, NodeAddrs: self.HostAddrs(), Links: []string{"nv-pods"}, DeviceLink: "nw-cluster",
		Boundary: boundary(v, &h)}).Ruleset(), h.Clients
}

// TestAddressesOfOtherSites: an untrusted client reaches no address that has a meaning only at another site, whatever
// the node's own link looks like.
func TestAddressesOfOtherSites(t *testing.T) {
	const (
		homeAddrs = "10.19.5.11/24 2001:db8:1::11/64 100.90.0.3/32"
		atHome    = "10.19.5.200 10.19.5.11 2001:db8:1::200 2001:db8:1::11 100.90.0.3 "
		routed    = "172.20.0.1 fd50::1 " // by the router of some site
		public    = "198.51.100.200 2001:db8:8::200 192.0.2.80 "
		aliases   = "249.1.2.3 fd6e:6f64:656e:6574::7 "
	)
	for name, tt := range map[string]struct{ addrs, deny, clients, own string }{
		"on-link gateway": {"203.0.113.7/32 2001:db8:2::7/128", "", "203.0.113.9 2001:db8:2::9 169.254.1.1", "203.0.113.7"},
		"/24 and /64":     {"203.0.113.7/24 2001:db8:2::7/64", "", "203.0.113.9 2001:db8:2::9", "203.0.113.200 2001:db8:2::200"},
		"/20 and /56":     {"198.18.16.7/20 2001:db8:600::7/56", "", "198.18.31.9 2001:db8:600:ff::9", "198.18.17.200"},
		"IPv6 only":       {"2001:db8:2::7/64", "", "2001:db8:2::9", "2001:db8:2::200"},
		"shared range":    {"203.0.113.7/24 10.40.0.7/16", "10.40.0.0/16", "10.40.0.9", "10.40.0.200"},
		"around the home": {"203.0.113.7/24 10.19.0.7/16", "10.19.0.0/16", "10.19.0.9 10.19.5.11", "10.19.0.200"},
		"carrier's NAT":   {"100.64.0.7/10 2001:db8:2::7/64", "", "100.64.0.9 2001:db8:2::9", "100.64.0.200"},
		"private cloud":   {"172.31.0.7/20", "", "172.31.16.9", "172.31.0.200 " + routed},
		"another home":    {"192.168.1.11/24", "192.168.1.1/32", "192.168.1.1", "192.168.1.200 " + routed},
	} {
		nodes := []state.NodeView{siteNode("self", false, tt.addrs), siteNode("home", true, homeAddrs),
			siteNode("vps", false, "198.51.100.7/24 2001:db8:8::7/64")}
		rs, clients := siteRules(nodes, tt.deny, atHome+routed+public+tt.own)
		for text := range strings.FieldsSeq(tt.clients + " 32.0.0.1 2001:db8:ff::7") {
			from := netip.MustParseAddr(text)
			if clients.Allows(from, access.LANAddresses) {
				t.Errorf("%s: %s is trusted", name, from)
			}
			for to := range strings.FieldsSeq(atHome + routed + aliases + public + tt.own) {
				p := nft.Packet{In: "eth0", Src: from, Dst: netip.MustParseAddr(to), Proto: nft.TCP, Sport: 40000, Dport: 80}
				if p.Dst.Is4() != from.Is4() {
					continue
				}
				want := strings.Contains(" "+public+tt.own+" ", " "+to+" ")
				if v := nft.Trace(rs, p); (v.Action == "accept") != want {
					t.Errorf("%s: from %s to %s: %s by %v, want it to pass: %t", name, from, to, v.Action, v.Path, want)
				}
				p.In = "nv-pods" // another node passes it on
				if v := nft.Trace(rs, p); v.Action != "accept" {
					t.Errorf("%s: from %s to %s by the tunnel: %s by %v", name, from, to, v.Action, v.Path)
				}
			}
		}
	}
}

// TestSingleAddresses: a second NIC counts although it has no subnet, unlike the veth of a container.
func TestSingleAddresses(t *testing.T) {
	v := state.NewView(state.View{Trust: state.Trust{Closed: true}}, nil, nil)
	for name, tt := range map[string]struct {
		addr            string
		physical, apart bool
	}{
		"a provider's private network": {addr: "10.0.0.2/32", physical: true, apart: true},
		"a second public address":      {addr: "198.51.100.7/32", apart: true},
		"the gateway of a container":   {addr: "10.88.0.1/32"},
	} {
		first, second := netip.MustParsePrefix("203.0.113.7/32"), netip.MustParsePrefix(tt.addr)
		h := Host{Plan: new(overlay.Plan),
			Clients: access.Derive(v, access.Host{Addrs: []access.Address{{Interface: "eth0", Prefix: first},
				{Interface: "eth1", Prefix: second}}})}
		h.Local.Reachable = []netip.Addr{first.Addr()}
		h.Local.Devices = map[string]host.Device{"eth0": {MAC: "02:00:00:00:00:01", Addrs: []netip.Prefix{first}},
			"eth1": {MAC: "02:00:00:00:00:02", Addrs: []netip.Prefix{second}, Physical: tt.physical}}
		if got := boundary(v, &h).Transit.Denied[nft.V4]; slices.Contains(got, filter.Crossing{In: "eth0", Out: "eth1"}) != tt.apart {
			t.Errorf("%s: no transit for %v, want it between the two: %t", name, got, tt.apart)
		}
	}
}

// TestHostOnlyBridge: where an earlier release has set ip_forward, a public neighbour reaches only public bridges.
func TestHostOnlyBridge(t *testing.T) {
	v := state.NewView(state.View{Trust: state.Trust{Closed: true}}, nil, nil)
	uplink := netip.MustParsePrefix("203.0.113.7/24")
	h := Host{Plan: new(overlay.Plan), Clients: access.Derive(v, access.Host{Addrs: []access.Address{
		{Interface: "eth0", Prefix: uplink},
		{Interface: "hostonly", Prefix: netip.MustParsePrefix("192.168.56.1/24")},
		{Interface: "routed", Prefix: netip.MustParsePrefix("198.51.100.1/29")},
	}})}
	h.Router[nft.V4].Hidden = true
	h.Local.Reachable = []netip.Addr{uplink.Addr()}
	h.Local.Devices = map[string]host.Device{"eth0": {MAC: "02:00:00:00:00:01", Addrs: []netip.Prefix{uplink}}}
	want := []filter.Crossing{{In: "eth0", Out: "hostonly"}}
	if got := boundary(v, &h).Transit.Denied[nft.V4]; !slices.Equal(got, want) {
		t.Errorf("no transit for %v, want %v", got, want)
	}
}
