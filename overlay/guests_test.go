package overlay

import (
	"net"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/spec"
)

// TestGuests: ports that somebody else plugs into the bridge are found with the MACs behind
// them, which stay theirs until the port is gone.
func TestGuests(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	first, second := net.HardwareAddr{2, 0, 0, 0, 0, 1}, net.HardwareAddr{2, 0, 0, 0, 0, 2}
	bridge := func() int {
		l, err := netlink.LinkByName("nn-pods")
		if err != nil {
			t.Fatal(err)
		}
		return l.Attrs().Index
	}
	// seen lets the bridge learn that a MAC is behind a port, as from a frame.
	seen := func(port string, mac net.HardwareAddr) {
		t.Helper()
		n.do(func() error {
			l, err := netlink.LinkByName(port)
			if err != nil {
				return err
			}
			return netlink.NeighSet(&netlink.Neigh{LinkIndex: l.Attrs().Index, Family: unix.AF_BRIDGE,
				State: netlink.NUD_NOARP, Flags: netlink.NTF_MASTER, HardwareAddr: mac})
		})
	}
	want := func(what string, want ...Guest) {
		t.Helper()
		n.wait(what, func() bool { return cmp.Equal(want, n.ov.Guests(), cmpopts.IgnoreFields(Guest{}, "OneWay")) })
	}
	n.do(func() error {
		for _, l := range []netlink.Link{
			&netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Name: "vnet0", MasterIndex: bridge()}, Mode: netlink.TUNTAP_MODE_TAP},
			&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "vnet1", MasterIndex: bridge()}, PeerName: "inside"},
		} {
			if err := netlink.LinkAdd(l); err != nil {
				return err
			}
		}
		return nil
	})
	want("both ports", Guest{"vnet0", "pods", nil, 1500, false}, Guest{"vnet1", "pods", nil, 1500, false})
	seen("vnet0", first)
	want("a MAC", Guest{"vnet0", "pods", []string{first.String()}, 1500, false}, Guest{"vnet1", "pods", nil, 1500, false})
	seen("vnet1", first)
	seen("vnet1", second)
	want("a MAC stays where it was first", Guest{"vnet0", "pods", []string{first.String()}, 1500, false},
		Guest{"vnet1", "pods", []string{second.String()}, 1500, false})
	n.do(func() error {
		l, err := netlink.LinkByName("vnet0")
		if err != nil {
			return err
		}
		return netlink.LinkSetNoMaster(l)
	})
	want("the port is gone", Guest{"vnet1", "pods", []string{first.String(), second.String()}, 1500, false})
}
