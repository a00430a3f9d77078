package state

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/spec"
)

// siteView has a VPS, two homes with one prefix, a cloud host in that prefix too, and two servers with a private VLAN.
func siteView(self NodeID) *View {
	node := func(name string, nat bool, router byte, addrs ...string) NodeView {
		n := NodeView{ID: NodeID(name), Self: NodeID(name) == self, State: Alive, WireGuard: &WireGuard{NAT: nat},
			Blocks: []Block{{Network: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/24")}},
			Node:   Node{Name: name, Features: Features(), Router: []byte{2, 0, 0, 0, 0, router}}}
		for _, a := range addrs {
			n.LANs = append(n.LANs, LAN{Addr: netip.MustParsePrefix(a)})
		}
		n.Advertise = n.LANs[0].Addr.Addr()
		return n
	}
	return NewView(View{Self: self, sites: sitesInferred, Encryption: Encryption{Phase: PhaseOn, Range: DefaultTunnelRange},
		DeviceRange: netip.MustParsePrefix("10.95.0.0/20"),
		Networks: []NetworkView{{Phase: PhaseOn,
			Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"), Overlay: spec.OverlayVXLAN}}},
		Nodes: []NodeView{
			node("cabin", true, 1, "192.168.1.11/24", "172.17.0.1/16"),
			node("home1", true, 2, "192.168.1.11/24", "192.168.7.1/24", "172.17.0.1/16", "2001:db8:1::11/64"),
			node("home2", true, 2, "192.168.1.12/24", "172.17.0.1/16"),
			node("rack1", false, 3, "198.51.100.1/24", "10.0.0.1/24", "2001:db8:2::1/64"),
			node("rack2", false, 4, "203.0.113.1/24", "10.0.0.2/24"),
			node("rack3", false, 3, "198.51.100.3/24"),
			node("vps", false, 5, "192.0.2.1/24"),
		}}, nil, nil)
}

func TestSiteOfBackend(t *testing.T) {
	for name, tt := range map[string]struct{ self, backend, dead, want string }{
		"named, from the VPS":          {"vps", "192.168.1.50@home2", "", "through home1 home2"},
		"named, from the same prefix":  {"cabin", "192.168.1.50@home1", "", "through home1 home2"},
		"named, at home":               {"home2", "192.168.1.50@home1", "", "here"},
		"the named node is dead":       {"vps", "192.168.1.50@home1", "home1", "through home2"},
		"the whole site is dead":       {"vps", "192.168.1.50@cabin", "cabin", "no node of its site is up"},
		"the named node is gone":       {"vps", "192.168.1.50@old", "", "its node old is no member of the cluster"},
		"gone, with the LAN":           {"home1", "192.168.7.9@old", "", "here"},
		"gone, two sites have it":      {"cabin", "192.168.1.50@old", "", "its node old is no member of the cluster"},
		"one site has the LAN":         {"vps", "192.168.7.9", "", "through home1"},
		"a neighbour without that LAN": {"home2", "192.168.7.9", "", "through home1"},
		"two sites have it":            {"vps", "192.168.1.50", "", "cabin and home1 have this address on different LANs"},
		"a bridge on each host":        {"vps", "172.17.0.2@home1", "", "through home1"},
		"a VLAN behind two routers":    {"rack2", "10.0.0.9@rack1", "", "here"},
		"behind the site's router":     {"vps", "192.168.30.5@home1", "", "through home1 home2"},
		"IPv6 at home, IPv4 tunnels":   {"vps", "2001:db8:1::50", "", "this node and home1 share no encrypted network of its IP version"},
		"public IPv6":                  {"vps", "2001:db8:2::50", "", "no site"},
		"public IPv4":                  {"home1", "198.51.100.9", "", "no site"},
		"a node's public IPv4":         {"vps", "198.51.100.1", "", "through rack1"},
		"from its subnet":              {"rack3", "198.51.100.1", "", "through rack1"},
		"with its neighbour named":     {"rack3", "198.51.100.1@rack3", "", "through rack1"},
		"on that node":                 {"rack1", "198.51.100.1", "", "here"},
		"a node's public IPv6": {"vps", "2001:db8:2::1", "",
			"this node and rack1 share no encrypted network of its IP version"},
		"a workload": {"vps", "10.244.0.7", "", "no site"},
	} {
		v := siteView(NodeID(tt.self))
		if n := v.NodeByID(NodeID(tt.dead)); n != nil {
			n.State, n.Verdict.Standing = Dead, Withdrawn
		}
		x, err := spec.ParseBackend(tt.backend)
		if err != nil {
			t.Fatal(err)
		}
		b := BackendOf{Addr: x.Addr, Ready: true, Host: v.hostOf("", &x)}
		(&derivation{View: v}).locate(new(ServiceView), &b, x.Via, "")
		got := b.Why
		switch {
		case b.Site == nil:
			got = "no site"
		case b.Site.Here:
			got = "here"
		case b.Ready:
			var by []string
			for _, p := range b.Site.Paths {
				by = append(by, string(p.Gateway))
				at := BackendOf{Addr: x.Addr, Ready: true, Host: b.Host}
				(&derivation{View: siteView(p.Gateway)}).locate(new(ServiceView), &at, x.Via, "")
				if !AliasRange.Contains(p.Alias) || at.Site.Inbound != p.Alias {
					t.Errorf("%s: sends to %s, and %s translates %s", name, p.Alias, p.Gateway, at.Site.Inbound)
				}
			}
			got = "through " + strings.Join(slices.Sorted(slices.Values(by)), " ")
		}
		if got != tt.want {
			t.Errorf("%s: %s, want %s", name, got, tt.want)
		}
	}
}

func TestRoutesOfDevice(t *testing.T) {
	v := siteView("vps")
	d := DeviceView{Device: &Device{Node: "vps", Grants: spec.DeviceGrants{Exit: true, LANs: []spec.SitePrefix{
		{Prefix: netip.MustParsePrefix("10.0.0.0/8"), Via: "cabin"}, {Prefix: netip.MustParsePrefix("192.168.9.0/24"), Via: "old"}}}}}
	d.Routes = v.deviceRoutes(d.Device)
	for a, want := range map[string]string{
		"10.1.2.3": "false cabin ", "203.0.113.10": "true  ", "192.168.9.1": "false  its node old is no member of the cluster",
		// The cluster's own ranges, other private ones, and the metadata services of clouds.
		"10.244.1.2": "", "10.95.0.9": "", "192.168.1.1": "", "100.100.100.200": "", "169.254.169.254": "", "168.63.129.16": "",
		"240.0.0.1": "", "248.0.0.1": "", "224.0.0.251": "",
	} {
		got := ""
		if r := d.RouteTo(netip.MustParseAddr(a)); r != nil {
			got = fmt.Sprintf("%v %s %s", r.Here, r.Gateway, r.Problem)
		}
		if got != want {
			t.Errorf("%s: %q, want %q", a, got, want)
		}
	}
}

// TestStoredDeviceGainsNoRoute: a route may have named the range of the devices before the upgrade.
func TestStoredDeviceGainsNoRoute(t *testing.T) {
	v := siteView("vps")
	v.Ingress = []*spec.IngressRoute{{Host: "vault.example.com", Clients: []netip.Prefix{v.DeviceRange}}, {Host: "example.com"}}
	d := &Device{Addr: netip.MustParseAddr("10.95.0.7"), Networks: []string{"pods"}}
	if v.ReachesIngress(d) {
		t.Error("a device of an earlier version reaches the ingress")
	}
	if d.NamedRoutes = true; !v.ReachesIngress(d) {
		t.Error("a new device does not reach the route that names it")
	}
}
