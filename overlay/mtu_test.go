package overlay

import (
	"runtime"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/overlay/link"
	"nodenet/spec"
	"nodenet/test/harness/report"
)

// The main thread stays out of the tests' namespaces: /proc/PID/ns/net would lead to the one that it is in.
func init() { runtime.LockOSThread() }

func (n *testNS) mtu(name string) (mtu int) {
	n.t.Helper()
	n.do(func() error {
		l, err := netlink.LinkByName(name)
		if err == nil {
			mtu = l.Attrs().MTU
		}
		return err
	})
	return mtu
}

func (n *testNS) setMTU(name string, mtu int) {
	n.t.Helper()
	n.do(func() error {
		l, err := netlink.LinkByName(name)
		if err != nil {
			return err
		}
		return netlink.LinkSetMTU(l, mtu)
	})
}

// TestWorkloadsFollowMTU changes the underlay's MTU below workloads of each kind.
func TestWorkloadsFollowMTU(t *testing.T) {
	c := newCluster(t, spec.OverlayEthernet, 1)
	n := c.nodes[0]
	plain, modest, moved, hidden := newNS(t, "plain"), newNS(t, "modest"), newNS(t, "moved"), newNS(t, "hidden")
	n.namespaces = func() []string { return []string{"", "/no/such/path", plain.path, modest.path, moved.path} }
	c.start()
	attach := func(id string, w *testNS, addr string, edit func(*spec.Attachment, *spec.Interface)) string {
		t.Helper()
		a := specOf(id, w, addr)
		edit(a, &a.Interfaces[0])
		if err := n.ov.Attach(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		return a.Interfaces[0].HostIf
	}
	port := attach("plain", plain, "10.244.1.2/16", func(*spec.Attachment, *spec.Interface) {})
	attach("modest", modest, "10.244.1.3/16", func(_ *spec.Attachment, i *spec.Interface) { i.MTU = 1300 })
	// Docker moves the other end itself.
	attach("moved", moved, "10.244.1.4/16", func(a *spec.Attachment, i *spec.Interface) { a.Netns, i.Peer = "", "moved0" })
	attach("waits", moved, "10.244.1.5/16", func(a *spec.Attachment, i *spec.Interface) { a.Netns, i.Peer = "", "waits0" })
	tap := attach("vm", moved, "10.244.1.6/16", func(a *spec.Attachment, i *spec.Interface) { a.Netns, i.Tap = "", &spec.Tap{} })
	n.do(func() error {
		l, err := netlink.LinkByName("moved0")
		if err != nil {
			return err
		}
		ns := moved.ns()
		defer ns.Close()
		return netlink.LinkSetNsFd(l, int(ns.Fd()))
	})
	for _, step := range []struct{ underlay, want, tap int }{{1420, 1370, 1450}, {1500, 1450, 1450}, {9000, 8950, 8950}} {
		n.setMTU("eth0", step.underlay)
		c.apply()
		got := [...]int{n.mtu(port), plain.mtu("eth0"), moved.mtu("moved0"), n.mtu("waits0"), modest.mtu("eth0"), n.mtu(tap)}
		if want := [...]int{step.want, step.want, step.want, step.want, 1300, step.tap}; got != want {
			t.Errorf("underlay %d: MTUs %v, want %v", step.underlay, got, want)
		}
		s, shown := report.Shown(n.ov.MTUStatus())
		if stale := step.tap != step.want; shown != stale || !s.OK ||
			stale && !strings.Contains(s.Detail, "ip link set "+tap+" mtu 1370") {
			t.Errorf("underlay %d: status %+v, shown: %t", step.underlay, s, shown)
		}
	}

	// A namespace that cannot be found, and a port of another program.
	lost := attach("hidden", hidden, "10.244.1.7/16", func(*spec.Attachment, *spec.Interface) {})
	n.do(func() error {
		br, err := netlink.LinkByName("nn-pods")
		if err != nil {
			return err
		}
		at := netlink.NewLinkAttrs()
		at.Name, at.MTU, at.MasterIndex = "guest0", br.Attrs().MTU, br.Attrs().Index
		return netlink.LinkAdd(link.Veth{Peer: "guest1"}.Make(at))
	})
	n.setMTU("eth0", 1500)
	c.apply()
	if s, _ := report.Shown(n.ov.MTUStatus()); s.OK || !strings.Contains(s.Error, lost+" keeps the MTU 8950") ||
		!strings.Contains(s.Detail, "guest0") || n.mtu("guest0") != 8950 || plain.mtu("eth0") != 1450 {
		t.Errorf("status %+v, the guest has %d, a workload %d", s, n.mtu("guest0"), plain.mtu("eth0"))
	}
}
