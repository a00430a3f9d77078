package overlay

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

var testRanges = []Range{
	{"network pods", pfx("10.244.0.0/16")}, {"network pods", pfx("fd00:10:244::/112")}, {"services", pfx("10.96.0.0/12")},
}

// Only what is as specific as a range or more takes packets away from it.
func TestHostOverlaps(t *testing.T) {
	type want = []string
	route := func(dst string, edit ...func(*netlink.Route)) func(int) error {
		return func(eth0 int) error {
			r := &netlink.Route{Dst: rtnl.IPNet(pfx(dst)), LinkIndex: eth0, Protocol: unix.RTPROT_STATIC}
			for _, f := range edit {
				f(r)
			}
			return netlink.RouteAdd(r)
		}
	}
	table := func(n int) func(*netlink.Route) { return func(r *netlink.Route) { r.Table = n } }
	rule := func(priority, table int, edit ...func(*netlink.Rule)) func(int) error {
		return func(int) error {
			r := netlink.NewRule()
			r.Priority, r.Table, r.Family = priority, table, unix.AF_INET
			for _, f := range edit {
				f(r)
			}
			return netlink.RuleAdd(r)
		}
	}
	address := func(a string) func(int) error { return func(int) error { return up("eth0", a)() } }
	tests := []struct {
		name string
		do   []func(eth0 int) error
		want want
	}{
		{"company router", []func(int) error{route("10.0.0.0/8")}, nil},
		{"default routes", []func(int) error{route("0.0.0.0/0"), route("0.0.0.0/1"), route("128.0.0.0/1"), route("::/0")}, nil},
		{"elsewhere", []func(int) error{route("10.245.0.0/16"), address("192.0.2.1/24")}, nil},
		{"equal", []func(int) error{route("10.96.0.0/12")}, want{"services 10.96.0.0/12 contains this host's route 10.96.0.0/12 dev eth0"}},
		{"more specific", []func(int) error{route("10.244.5.0/24")}, want{"network pods 10.244.0.0/16 contains this host's route 10.244.5.0/24 dev eth0"}},
		{"IPv6", []func(int) error{route("fd00:10:244::500/120"), route("fd00::/8")},
			want{"network pods fd00:10:244::/112 contains this host's route fd00:10:244::500/120 dev eth0"}},
		{"blackhole", []func(int) error{route("10.244.5.0/24", func(r *netlink.Route) { r.Type, r.LinkIndex = unix.RTN_BLACKHOLE, 0 })},
			want{"network pods 10.244.0.0/16 contains this host's blackhole route 10.244.5.0/24"}},
		{"ours", []func(int) error{route("10.244.5.0/24", func(r *netlink.Route) { r.Protocol = link.RouteProtocol })}, nil},
		{"LAN", []func(int) error{address("10.244.7.7/24")}, want{"network pods 10.244.0.0/16 contains this host's route 10.244.7.0/24 dev eth0"}},
		{"address in a wider LAN", []func(int) error{address("10.244.7.7/8")}, want{"network pods 10.244.0.0/16 contains this host's address 10.244.7.7 dev eth0"}},
		{"table of a VPN", []func(int) error{route("10.244.0.0/16", table(52)), rule(5270, 52)},
			want{"network pods 10.244.0.0/16 contains this host's route 10.244.0.0/16 dev eth0 table 52"}},
		{"table of a VRF or of nobody", []func(int) error{route("10.244.0.0/16", table(10)), route("10.244.0.0/16", table(11)),
			rule(1000, 10, func(r *netlink.Rule) { r.IifName = "eth0" })}, nil},
		{"table of wg-quick", []func(int) error{route("10.244.0.0/16", table(51820)),
			rule(32764, unix.RT_TABLE_MAIN, func(r *netlink.Rule) { r.SuppressPrefixlen = 0 }),
			rule(32765, 51820, func(r *netlink.Rule) { r.Mark, r.Invert = 51820, true })}, nil},
		{"table after the main one", []func(int) error{route("10.244.0.0/16", table(12)), rule(32800, 12)}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := newNS(t, "host")
			wire(n, "eth0", newNS(t, "peer"), "eth0")
			n.do(up("eth0"))
			n.do(func() error {
				eth0, err := net.InterfaceByName("eth0")
				if err != nil {
					return err
				}
				for _, do := range tt.do {
					if err := do(eth0.Index); err != nil {
						return err
					}
				}
				found, err := HostOverlaps(testRanges)
				var got want
				for _, o := range found {
					got = append(got, o.String())
				}
				if diff := cmp.Diff(tt.want, got); diff != "" {
					t.Errorf("-want +got:\n%s", diff)
				}
				return err
			})
		})
	}
}

// Routes that come and go while the overlay runs are reported, and the plan is
// reached all the same.
func TestOverlapsWhileRunning(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	if o := n.ov.Overlaps(); len(o) > 0 {
		t.Fatalf("overlaps of our own: %v", o)
	}
	eth0 := n.index("eth0")
	r := &netlink.Route{Dst: rtnl.IPNet(pfx("10.244.5.0/24")), LinkIndex: eth0, Protocol: unix.RTPROT_STATIC}
	n.do(func() error { return netlink.RouteAdd(r) })
	n.wait("the route to be reported", func() bool { return len(n.ov.Overlaps()) == 1 })
	if s := n.ov.Status().Line(); !s.OK {
		t.Errorf("status %+v", s)
	}
	n.do(func() error { return netlink.RouteDel(r) })
	n.wait("the report to end", func() bool { return len(n.ov.Overlaps()) == 0 })
	n.do(up("eth0", "10.96.7.7/32"))
	n.wait("the address to be reported", func() bool { return len(n.ov.Overlaps()) == 1 })
}

// A gateway address in the LAN of the host would cut the node off from it.
func TestGatewayInTheHostsLAN(t *testing.T) {
	for host, clash := range map[string]bool{
		"10.244.1.7/24":  true,  // the LAN is the block
		"10.244.0.9/20":  true,  // the block is a part of the LAN
		"10.244.1.7/8":   true,  // the node's address is in the block
		"10.244.1.1/32":  true,  // the gateway's own address
		"10.244.1.99/32": false, // one address of a workload at most
		"10.244.7.7/24":  false,
		"10.0.0.7/8":     false, // wider than the network: ours is more specific
	} {
		k := newFake()
		k.hostAddrs = []HostAddr{{"eth0", pfx(host)}}
		o, _ := fakeOverlay(t, k, "")
		o.Set(Derive(testView(spec.OverlayVXLAN, "10.244.1.0/24"), testLocal()))
		err := o.loop.Pass(t.Context())
		if (err != nil) != clash || clash && !strings.Contains(err.Error(), "LAN of this host's "+host) {
			t.Errorf("host has %s: %v", host, err)
		}
		if src := k.routes[routeKey{prefix: pfx("10.244.2.0/24")}].Src; src.IsValid() == clash {
			t.Errorf("host has %s: the route to another node has the source %v", host, src)
		}
		if got := len(k.links["nn-pods"].Addrs) == 0; got != clash {
			t.Errorf("host has %s: bridge has %v", host, k.links["nn-pods"].Addrs)
		}
	}
}

// A node inside of a network's range keeps its neighbours.
func TestNoUnreachableRouteOverTheUnderlay(t *testing.T) {
	l := testLocal()
	l.Underlay = netip.MustParseAddr("10.244.200.1")
	for _, r := range Derive(testView(spec.OverlayVXLAN, "10.244.1.0/24"), l).Routes {
		if r.Type == Unreachable {
			t.Errorf("planned: %s", r.spec())
		}
	}
}
