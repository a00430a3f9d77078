package overlay

import (
	"errors"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/spec"
)

// Containers that come and go cause no passes, each of which lists all objects of the host. A port
// that another program takes off its bridge does.
func TestAttachmentsWakeNobody(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	var k *netlinkKernel
	var events *nl.NetlinkSocket
	n.do(func() (err error) {
		if k, err = newNetlinkKernel(); err != nil {
			return err
		}
		events, err = nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE,
			unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)
		return err
	})
	t.Cleanup(k.Close)
	t.Cleanup(events.Close)
	p := c.plan(0)
	if _, err := k.Observe(&p); err != nil {
		t.Fatal(err)
	}
	own := k.known()
	// until returns how many events up to one of a link matter.
	until := func(typ uint16, name string) (matter int) {
		for {
			msgs, _, err := events.Receive()
			if err != nil {
				t.Fatal(err)
			}
			done := false
			for _, m := range msgs {
				if k.matters(m, own) {
					matter++
					t.Logf("event %d: %x", m.Header.Type, m.Data)
				}
				if m.Header.Type != typ || m.Data[0] != unix.AF_UNSPEC {
					continue
				}
				header := unix.NlMsghdr(m.Header)
				l, err := netlink.LinkDeserialize(&header, m.Data)
				done = done || err == nil && l.Attrs().Name == name
			}
			if done {
				return matter
			}
		}
	}
	stays := specOf("stays", newNS(t, "stays"), "10.244.1.2/24")
	if err := n.ov.Attach(t.Context(), stays); err != nil {
		t.Fatal(err)
	}
	if err := n.ov.Attach(t.Context(), specOf("a", newNS(t, "a"), "10.244.1.3/24")); err != nil {
		t.Fatal(err)
	}
	if err := n.ov.Detach(t.Context(), "a/eth0"); err != nil {
		t.Fatal(err)
	}
	if got := until(unix.RTM_DELLINK, spec.HostIfName("a/eth0")); got != 0 {
		t.Errorf("%d events of two attachments matter", got)
	}
	n.stop() // it would put the port back
	n.do(func() error {
		l, err := netlink.LinkByName(stays.Interfaces[0].HostIf)
		if err != nil {
			return err
		}
		if err := netlink.LinkSetNoMaster(l); err != nil {
			return err
		}
		return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "last"}})
	})
	if until(unix.RTM_NEWLINK, "last") == 0 {
		t.Error("a port without its bridge does not matter")
	}
}

// The events of our own routes, rules and neighbours cause no pass. The same changes by another program do.
func TestOwnChangesWakeNobody(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.once()()
	n := c.nodes[0]
	k := n.ov.kernel.(*netlinkKernel)
	var other *netlinkKernel
	var events *nl.NetlinkSocket
	n.do(func() (err error) {
		if other, err = newNetlinkKernel(); err == nil {
			events, err = nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_NEIGH, unix.RTNLGRP_IPV4_RULE,
				unix.RTNLGRP_IPV4_IFADDR)
		}
		return err
	})
	t.Cleanup(other.Close)
	t.Cleanup(events.Close)
	own := k.known()
	route := Route{Prefix: block(7), Via: ip("192.0.2.7"), Dev: "nv-pods", OnLink: true}
	back := Route{Prefix: anywhere, Via: route.Via, Dev: route.Dev, OnLink: true, Table: wayTables + 7}
	hop := Neighbor{Dev: route.Dev, Addr: route.Via, MAC: id2.VTEPMAC().String()}
	fdb := Neighbor{Dev: hop.Dev, Addr: hop.Addr, MAC: hop.MAC, FDB: true}
	rule := Rule{Pref: rulesWays, Mark: 7, Mask: 255, Table: back.Table}
	wakes := func(by Kernel) (count int) {
		if err := errors.Join(by.SetNeighbor(hop), by.SetNeighbor(fdb), by.SetRoute(route), by.SetRoute(back), by.AddRule(rule),
			by.AddAddr("nn-pods", pfx("10.244.9.1/24")),
			by.DelRoute(back), by.DelRoute(route), by.DelNeighbor(fdb), by.DelNeighbor(hop), by.DelRule(rule)); err != nil {
			t.Fatal(err)
		}
		for {
			msgs, _, err := events.Receive()
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range msgs {
				if k.matters(m, own) {
					count++
				}
				if m.Header.Type == unix.RTM_DELRULE {
					return count
				}
			}
		}
	}
	if ours, theirs := wakes(k), wakes(other); ours != 0 || theirs < 9 {
		t.Errorf("%d of our events matter and %d of another program's, want 0 and at least 9", ours, theirs)
	}
}
