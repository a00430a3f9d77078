package overlay

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// TestAutoOverVPN: the peers are in the subnet of the underlay device, but that device ignores next hops.
func TestAutoOverVPN(t *testing.T) {
	n, l := newNS(t, "node"), testLocal()
	n.do(func() error { return netlink.LinkAdd(link.TUN{}.Make(netlink.LinkAttrs{Name: "wg0"})) })
	n.do(up("wg0", "192.0.2.1/24"))
	n.do(func() (err error) {
		l.Net, err = host.Observe(ip("192.0.2.1"))
		return err
	})
	for overlay, want := range map[string]string{spec.OverlayAuto: "nv-pods", spec.OverlayRoutes: "wg0"} {
		got := ""
		for _, r := range Derive(testView(overlay, "10.244.1.0/24"), l).Routes {
			if r.Node == id2 {
				got = r.Dev
			}
		}
		if got != want {
			t.Errorf("overlay %s: node2 is behind %q, want %s", overlay, got, want)
		}
	}
}

// TestEqualUnderlayAddresses: nodes at two sites have one private address. The others stay reachable, and no two
// entries of the plan contend for one place in the kernel.
func TestEqualUnderlayAddresses(t *testing.T) {
	for name, tt := range map[string]struct {
		node3 string
		want  int // nodes that are reached
	}{"that of a peer": {"192.0.2.2", 1}, "this node's": {"192.0.2.1", 2}} {
		v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
		v.Nodes[2].Advertise = ip(tt.node3)
		p := Derive(v, testLocal())
		if nodes, _ := p.peers(); nodes != tt.want || len(p.Problems) > 0 {
			t.Errorf("%s: %d nodes are reached, want %d; problems: %v", name, nodes, tt.want, p.Problems)
		}
		for _, n := range p.Neighbors {
			if n.Addr == netip.MustParseAddr(tt.node3) {
				t.Errorf("%s: %s", name, n.command("replace"))
			}
		}
	}
}
