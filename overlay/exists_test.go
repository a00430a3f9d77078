package overlay

import (
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Somebody who takes our alias off a port must not make its address look free.
func TestPortWithoutAliasExists(t *testing.T) {
	c := newCluster(t, spec.OverlayNone, 1)
	c.start()
	n := c.nodes[0]
	w := newNS(t, "w")
	if err := n.ov.Attach(t.Context(), specOf("ctr1", w, "10.244.1.2/24")); err != nil {
		t.Fatal(err)
	}
	hostIf := spec.HostIfName("ctr1/eth0")
	n.do(func() error {
		l, err := netlink.LinkByName(hostIf)
		if err != nil {
			return err
		}
		return netlink.LinkSetAlias(l, "somebody's")
	})
	if !n.ov.Exists(hostIf) {
		t.Error("a port that is there is said to be gone")
	}
	if err := n.ov.Detach(t.Context(), "ctr1/eth0"); err != nil {
		t.Fatal(err)
	}
	if n.ov.Exists(hostIf) {
		t.Error("a port that is gone is said to be there")
	}
}

// A workload that ends takes the host side of its attachment along.
func TestUnplugged(t *testing.T) {
	c := newCluster(t, spec.OverlayNone, 1)
	c.start()
	n := c.nodes[0]
	w := newNS(t, "w")
	if err := n.ov.Attach(t.Context(), specOf("ctr1", w, "10.244.1.2/24")); err != nil {
		t.Fatal(err)
	}
	hostIf := spec.HostIfName("ctr1/eth0")
	w.do(func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return netlink.LinkDel(l)
	})
	for name := ""; name != hostIf; {
		select {
		case name = <-n.ov.Unplugged():
		case <-time.After(time.Minute):
			t.Fatalf("the deletion of %s was not reported", hostIf)
		}
	}
	if n.ov.Exists(hostIf) {
		t.Error("reported while it is there")
	}
}
