package overlay

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// IP plan
//
//	underlay  192.0.2.0/24     node1 .1, node2 .2, node3 .3 (one LAN)
//	          198.51.100.0/24  node4 .4 (behind a router)
//	pods      10.244.0.0/16    node N: 10.244.N.0/24
//	services  10.96.0.0/12     resolver 10.96.0.10

var update = flag.Bool("update", false, "write testdata/*.golden anew")

const (
	id1 = state.NodeID("aaaaaaaaaaaaaaaaaaaaaaaaaa")
	id2 = state.NodeID("bbbbbbbbbbbbbbbbbbbbbbbbba")
	id3 = state.NodeID("cccccccccccccccccccccccccc")
	id4 = state.NodeID("ddddddddddddddddddddddddda")
)

func pfx(s string) netip.Prefix { return netip.MustParsePrefix(s) }
func ip(s string) netip.Addr    { return netip.MustParseAddr(s) }

func testLocal() Local {
	return Local{Self: id1, ServiceRange: pfx("10.96.0.0/12"), Resolver: ip("10.96.0.10"),
		VIPBlocks: []netip.Prefix{pfx("10.96.1.0/24"), pfx("fd00:10:96::100/120")},
		Advertise: ip("192.0.2.1"),
		Net: host.Net{Underlay: ip("192.0.2.1"), UnderlayDev: "eth0", UnderlayMTU: 1500,
			OnLink: []netip.Prefix{pfx("192.0.2.0/24")}}}
}

func node(id state.NodeID, name, addr, onLink string, blocks ...string) state.NodeView {
	n := state.NodeView{ID: id, State: state.Alive, Node: state.Node{Name: name, Advertise: ip(addr), VTEPMAC: id.VTEPMAC(),
		OnLink: []netip.Prefix{pfx(onLink)}}}
	for _, b := range blocks {
		n.Blocks = append(n.Blocks, state.Block{Network: "pods", Prefix: pfx(b)})
	}
	return n
}

const lan1, lan2 = "192.0.2.0/24", "198.51.100.0/24"

func testView(overlay string, own ...string) *state.View {
	n := state.NetworkView{Network: spec.Network{Name: "pods", Prefix: pfx("10.244.0.0/16"), Block: 24, Overlay: overlay, TunnelID: 1}}
	for _, o := range own {
		n.Own = append(n.Own, pfx(o))
	}
	self := node(id1, "node1", "192.0.2.1", lan1, own...)
	// Derive knows itself by Local.Self: the same view serves as another node's.
	return &state.View{Rev: 7, Self: id1, Networks: []state.NetworkView{n}, Nodes: []state.NodeView{self,
		node(id2, "node2", "192.0.2.2", lan1, "10.244.2.0/24"),
		node(id3, "node3", "192.0.2.3", lan1, "10.244.3.0/24", "10.244.13.0/24"),
		node(id4, "node4", "198.51.100.4", lan2, "10.244.4.0/24"),
	}}
}

// dual gives the network an IPv6 prefix, and dualLocal the services.
func dual(v *state.View) *state.View {
	v.Networks[0].Prefix6 = pfx("fd00:10:244::/112")
	return v
}

func dualLocal(l *Local) {
	l.ServiceRange6, l.Resolver6 = pfx("fd00:10:96::/108"), ip("fd00:10:96::a")
}

// workloads are one on each of the first three nodes, and a machine with a lease.
func workloads() (out []*state.EndpointView) {
	for i, id := range []state.NodeID{id1, id2, id3, id3} {
		a := ip("10.244.1.5")
		for range i * 256 {
			a = a.Next()
		}
		name := fmt.Sprint("web", i+1)
		out = append(out, &state.EndpointView{Owner: id, Lease: i == 3, Endpoint: &state.Endpoint{ID: name, Network: "pods",
			HostIf: "veth" + name, MAC: fmt.Sprintf("02:00:00:00:00:%02x", i+1), Addrs: []netip.Addr{a}}})
	}
	return out
}

// office is a LAN with a bridge of the host.
func office() *state.View {
	v := testView(spec.OverlayLAN, "192.168.1.100/30")
	n := &v.Networks[0]
	n.Prefix, n.Block, n.TunnelID, n.Bridge = pfx("192.168.1.0/24"), 30, 0, "vmbr0"
	n.Gateway, n.NoGateway, n.First, n.Last = ip("192.168.1.1"), true, ip("192.168.1.100"), ip("192.168.1.199")
	return v
}

// onCard is the office with a workload on a network card of node1.
func onCard(kind string) func() *state.View {
	return func() *state.View {
		v := office()
		n := &v.Networks[0]
		n.Uplinks, n.Bridge, n.Interfaces = []string{"eth0"}, "", kind
		e := &state.Endpoint{ID: "web/eth0", IfName: "eth0", Network: "pods", Addrs: []netip.Addr{ip("192.168.1.101")}}
		if kind == spec.InterfacesMacvlan {
			e.MAC = "02:00:00:00:00:65"
		}
		return state.NewView(*v, []*state.EndpointView{{Owner: id1, Endpoint: e}}, nil)
	}
}

func TestDeriveGolden(t *testing.T) {
	tests := []struct {
		name string
		view func() *state.View
		with func(*Local)
	}{
		{name: "vxlan", view: func() *state.View { return testView(spec.OverlayVXLAN, "10.244.1.0/24") }},
		{name: "routes", view: func() *state.View { return testView(spec.OverlayRoutes, "10.244.1.0/24") }},
		{name: "auto", view: func() *state.View { return testView(spec.OverlayAuto, "10.244.1.0/24") }},
		{name: "dual-vxlan", view: func() *state.View { return dual(testView(spec.OverlayVXLAN, "10.244.1.0/24")) }, with: dualLocal},
		{name: "way-back", view: func() *state.View { return dual(testView(spec.OverlayAuto, "10.244.1.0/24")) }, with: func(l *Local) { l.Marks = 0xff000000 }},
		{name: "dual-auto", view: func() *state.View { return dual(testView(spec.OverlayAuto, "10.244.1.0/24")) }, with: dualLocal},
		{name: "dual-routes", view: func() *state.View { return dual(testView(spec.OverlayRoutes, "10.244.1.0/24")) }, with: dualLocal},
		{name: "dual-no-own-block", view: func() *state.View { return dual(testView(spec.OverlayVXLAN)) }, with: dualLocal},
		{name: "vxlan-two-blocks", view: func() *state.View { return testView(spec.OverlayVXLAN, "10.244.1.0/24", "10.244.11.0/24") }},
		{name: "vxlan-no-own-block", view: func() *state.View { return testView(spec.OverlayVXLAN) }},
		{name: "vxlan-dead-stays", view: func() *state.View {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			v.Nodes[1].State = state.Dead
			v.Nodes[2].State = state.Left
			return v
		}},
		{name: "local", view: func() *state.View {
			v := testView(spec.OverlayNone, "172.30.0.0/24")
			v.Networks[0].Prefix = pfx("172.30.0.0/24")
			v.Networks[0].Block = 0
			return v
		}},
		{name: "custom", view: func() *state.View {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			n := &v.Networks[0]
			n.Bridge, n.MTU, n.Port, n.TunnelID, n.Gateway = "br-pods", 1400, 8472, 42, ip("10.244.1.254")
			return v
		}},
		{name: "ethernet", view: func() *state.View {
			v := dual(testView(spec.OverlayEthernet, "10.244.1.0/24"))
			return state.NewView(*v, workloads(), nil)
		}, with: dualLocal},
		{name: "ptp", view: func() *state.View {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			v.Networks[0].Interfaces = spec.InterfacesPTP
			return state.NewView(*v, workloads(), nil)
		}},
		{name: "bridge-taken", view: func() *state.View { return dual(testView(spec.OverlayVXLAN, "10.244.1.0/24")) }, with: func(l *Local) {
			dualLocal(l)
			l.Links = map[string]string{"nn-pods": "02:00:00:00:00:01"}
		}},
		{name: "narrow", view: func() *state.View { return dual(testView(spec.OverlayAuto, "10.244.1.0/24")) },
			with: func(l *Local) { l.PathMTU = map[state.NodeID]int{id2: 1400, id3: 1480, id4: 1310} }},
		{name: "no-gateway", view: func() *state.View {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			v.Networks[0].NoGateway = true
			return v
		}},
		{name: "outside", view: func() *state.View {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			v.Nodes[1].Blocks = append(v.Nodes[1].Blocks, state.Block{Network: "pods", Prefix: pfx("0.0.0.0/0")})
			return v
		}},
		{name: "underlay-v6", view: func() *state.View {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			v.Nodes = v.Nodes[:2]
			v.Nodes[1].Underlay = ip("2001:db8::2")
			return v
		}, with: func(l *Local) { l.Underlay = ip("2001:db8::1"); l.OnLink = []netip.Prefix{pfx("2001:db8::/64")} }},
		{name: "lan", view: office, with: func(l *Local) {
			l.Links = map[string]string{"vmbr0": "02:00:00:00:00:01"}
			l.Devices = map[string]host.Device{"vmbr0": {MTU: 1500, Addrs: []netip.Prefix{pfx("192.168.1.11/24")}}}
		}},
		{name: "lan-without-address", view: office, with: func(l *Local) { // and without a cable
			l.Links = map[string]string{"vmbr0": "02:00:00:00:00:01"}
			l.Devices = map[string]host.Device{"vmbr0": {MTU: 1500, Silent: "eth1"}}
		}},
		{name: "lan-without-bridge", view: office},
		{name: "lan-uplink", view: func() *state.View {
			v := office()
			v.Networks[0].Uplinks, v.Networks[0].Bridge = []string{"eth1", "eth2"}, ""
			return v
		}, with: func(l *Local) { l.Devices = map[string]host.Device{"eth1": {MAC: "02:00:00:00:00:01", MTU: 9000}} }},
		{name: "lan-macvlan", view: onCard(spec.InterfacesMacvlan), with: func(l *Local) {
			l.Devices = map[string]host.Device{"eth0": {MAC: "02:00:00:00:00:01", MTU: 1500, Addrs: []netip.Prefix{pfx("192.168.1.11/24")}}}
		}},
		{name: "lan-ipvlan", view: onCard(spec.InterfacesIPvlan), with: func(l *Local) { // on a card without an address
			l.Devices = map[string]host.Device{"eth0": {MAC: "02:00:00:00:00:01", MTU: 9000}}
		}},
		{name: "lan-ipvlan-l3", view: onCard(spec.InterfacesIPvlanL3), with: func(l *Local) {
			l.Devices = map[string]host.Device{"eth0": {MAC: "02:00:00:00:00:01", MTU: 1500, Addrs: []netip.Prefix{pfx("192.168.1.11/24")}}}
		}},
		{name: "lan-macvlan-without-card", view: onCard(spec.InterfacesMacvlan)},
		{name: "lan-vlan", view: func() *state.View { // two networks on one card
			v := office()
			v.Networks[0].Uplinks, v.Networks[0].VLAN, v.Networks[0].Bridge = []string{"eth1"}, 100, ""
			v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: "red", Prefix: pfx("10.12.200.0/24"),
				Overlay: spec.OverlayLAN, NoGateway: true, Uplinks: []string{"eth1", "enp129s0f1np1", "eth2"}, VLAN: 200}})
			return v
		}, with: func(l *Local) {
			l.Devices = map[string]host.Device{"eth1": {MAC: "02:00:00:00:00:01", MTU: 1500}, "enp129s0f1np1": {}, "eth2": {}}
			l.Links = map[string]string{"eth2.200": ""}
		}},
		{name: "nothing", view: func() *state.View { return &state.View{Rev: 1, Self: id1} }, with: func(l *Local) { *l = Local{Self: id1} }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := testLocal()
			if tt.with != nil {
				tt.with(&l)
			}
			got := Derive(tt.view(), l).String()
			got = strings.ReplaceAll(got, "metric 2147483647", "metric 4294967295") // of 32-bit words
			file := filepath.Join("testdata", tt.name+".golden")
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("plan (-want +got):\n%s", diff)
			}
		})
	}
}

// Both ends of a pair must choose the same way, or strict reverse path filters
// drop what comes the other way.
func TestAutoIsSymmetric(t *testing.T) {
	// node2 thinks that its LAN is smaller than node1 does: it cannot see node1.
	small := []netip.Prefix{pfx("192.0.2.2/31")}
	how := func(l Local, own string, peer state.NodeID) string {
		v := testView(spec.OverlayAuto, "10.244.1.0/24")
		v.Networks[0].Own, v.Nodes[1].OnLink = []netip.Prefix{pfx(own)}, small
		for _, r := range Derive(v, l).Routes {
			if r.Node == peer {
				return r.How
			}
		}
		return "none"
	}
	l1, l2 := testLocal(), testLocal()
	l2.Self, l2.Underlay, l2.OnLink = id2, ip("192.0.2.2"), small
	there, back := how(l1, "10.244.1.0/24", id2), how(l2, "10.244.2.0/24", id1)
	if there != ViaTunnel || back != ViaTunnel {
		t.Errorf("node1 → node2 via %s, back via %s, want vxlan both", there, back)
	}
}

func TestMTU(t *testing.T) {
	tests := []struct {
		name     string
		overlay  string
		underlay string
		mtu, net int
		want     int
	}{
		{name: "vxlan over v4", overlay: spec.OverlayVXLAN, underlay: "192.0.2.1", mtu: 1500, want: 1450},
		{name: "vxlan over v6", overlay: spec.OverlayVXLAN, underlay: "2001:db8::1", mtu: 1500, want: 1430},
		{name: "auto takes the worst", overlay: spec.OverlayAuto, underlay: "192.0.2.1", mtu: 9000, want: 8950},
		{name: "routes", overlay: spec.OverlayRoutes, underlay: "192.0.2.1", mtu: 9000, want: 9000},
		{name: "none", overlay: spec.OverlayNone, underlay: "192.0.2.1", mtu: 1500, want: 1500},
		{name: "given", overlay: spec.OverlayVXLAN, underlay: "192.0.2.1", mtu: 1500, net: 1280, want: 1280},
		{name: "unknown underlay", overlay: spec.OverlayVXLAN, underlay: "192.0.2.1", want: 1450},
		{name: "loopback underlay", overlay: spec.OverlayRoutes, underlay: "127.0.0.1", mtu: 65536, want: 65535},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			v := testView(tt.overlay, "10.244.1.0/24")
			v.Networks[0].MTU = tt.net
			l := testLocal()
			l.Underlay, l.UnderlayMTU = ip(tt.underlay), tt.mtu
			p := Derive(v, l)
			if got := p.mtu("pods"); got != tt.want || p.Links[0].MTU != tt.want {
				t.Errorf("MTU = %d, bridge %d, want %d", got, p.Links[0].MTU, tt.want)
			}
		})
	}
}

// TestMTUForIPv6: a network with an IPv6 prefix whose links are too small for
// it is a problem, with what would help.
func TestMTUForIPv6(t *testing.T) {
	for name, tt := range map[string]struct {
		underlay, net int
		prefix6       string
		fix           string // part of the problem's; "": none
	}{
		"enough":         {underlay: 1330, prefix6: "fd00:10:244::/112"},
		"underlay":       {underlay: 1329, prefix6: "fd00:10:244::/112", fix: "underlay device an MTU of 1330"},
		"given":          {underlay: 1500, net: 1200, prefix6: "fd00:10:244::/112", fix: "write `mtu 1280`"},
		"IPv4 is modest": {underlay: 700},
	} {
		t.Run(name, func(t *testing.T) {
			v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
			v.Networks[0].MTU = tt.net
			if tt.prefix6 != "" {
				v.Networks[0].Prefix6 = pfx(tt.prefix6)
			}
			l := testLocal()
			l.UnderlayMTU = tt.underlay
			var fixes []string
			for _, p := range Derive(v, l).Problems {
				if strings.Contains(p.Text, "too small for IPv6") {
					fixes = append(fixes, p.Fix)
				}
			}
			switch {
			case tt.fix == "" && len(fixes) > 0:
				t.Errorf("problems: %q", fixes)
			case tt.fix != "" && (len(fixes) != 1 || !strings.Contains(fixes[0], tt.fix)):
				t.Errorf("fixes %q, want one with %q", fixes, tt.fix)
			}
		})
	}
}
