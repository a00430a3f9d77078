package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/mdlayher/arp"
	"github.com/mdlayher/ethernet"
	"github.com/vishvananda/netlink"

	"nodenet/internal/base/rtnl"
	"nodenet/spec"
)

func TestAttach(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	w := newNS(t, "w")
	s := specOf("ctr1", w, "10.244.1.2/24")
	i := &s.Interfaces[0]
	i.Routes = append(i.Routes, spec.Route{Prefix: pfx("203.0.113.0/24"), Via: ip("10.244.1.1")})
	want := *i
	want.HostIf, want.HostMAC = spec.HostIfName("ctr1/eth0"), hostMAC("ctr1/eth0")
	want.BridgeMAC, want.MTU = spec.DeriveMAC("bridge", string(id1)+" pods"), 1450
	if err := n.ov.Attach(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, *i, cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
		t.Errorf("result (-want +got):\n%s", diff)
	}
	if err := n.ov.CheckAttached(t.Context(), s); err != nil {
		t.Error(err)
	}
	if !n.ov.Exists(i.HostIf) {
		t.Error("Exists says no")
	}
	// The announcement has taught the bridge's node the workload's MAC, or the
	// first packet will: either way the first answer comes.
	w.echo("10.244.1.2:7")
	mustAsk(t, n.testNS, "10.244.1.2:7", "10.244.1.1")

	t.Run("check says what differs", func(t *testing.T) {
		w.do(func() error {
			l, err := netlink.LinkByName("eth0")
			if err != nil {
				return err
			}
			if err := netlink.LinkSetMTU(l, 1400); err != nil {
				return err
			}
			return netlink.AddrDel(l, &netlink.Addr{IPNet: rtnl.IPNet(i.Addrs[0].Prefix)})
		})
		err := n.ov.CheckAttached(t.Context(), s)
		for _, want := range []string{"has the MTU 1400, not 1450", "lacks the address 10.244.1.2/24", "no route 0.0.0.0/0 via 10.244.1.1"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("check: %v, want it to say %q", err, want)
			}
		}
	})
	t.Run("the name inside is taken", func(t *testing.T) {
		before, hostBefore := w.snapshot(), n.snapshot()
		s := specOf("ctr2", w, "10.244.1.3/24")
		if err := n.ov.Attach(t.Context(), s); err == nil || !strings.Contains(err.Error(), "eth0 exists already") {
			t.Errorf("attach: %v", err)
		}
		if diff := cmp.Diff(before, w.snapshot()); diff != "" {
			t.Errorf("inside changed (-before +after):\n%s", diff)
		}
		if diff := cmp.Diff(hostBefore, n.snapshot()); diff != "" {
			t.Errorf("host changed (-before +after):\n%s", diff)
		}
	})
	t.Run("detach twice", func(t *testing.T) {
		for range 2 {
			if err := n.ov.Detach(t.Context(), "ctr1/eth0"); err != nil {
				t.Error(err)
			}
		}
		if n.ov.Exists(i.HostIf) {
			t.Error("the host side is still there")
		}
		if err := n.ov.CheckAttached(t.Context(), s); err == nil || !strings.Contains(err.Error(), "there is no eth0") {
			t.Errorf("check after detach: %v", err)
		}
	})
}

func TestAttachRollsBack(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	tests := []struct {
		name string
		edit func(*spec.Attachment)
		want string
	}{
		{"a route that cannot be", func(s *spec.Attachment) { s.Interfaces[0].Routes[0].Via = ip("2001:db8::1") }, "add route 0.0.0.0/0"},
		{"no namespace", func(s *spec.Attachment) { s.Netns = "/proc/self/ns/nothing" }, "open network namespace"},
		{"not a namespace", func(s *spec.Attachment) { s.Netns = t.TempDir() }, "not a namespace"},
		{"bad MAC", func(s *spec.Attachment) { s.Interfaces[0].MAC = "no" }, "parse MAC"},
		{"the node's own namespace", func(s *spec.Attachment) { s.Netns = n.path }, "is the node's own"},
		{"a second interface that cannot be", func(s *spec.Attachment) {
			second := s.Interfaces[0]
			second.Name, second.MAC = "eth1", "no"
			s.Interfaces = append(s.Interfaces, second)
		}, "parse MAC"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newNS(t, "w")
			host := n.snapshot()
			s := specOf("bad", w, "10.244.1.2/24")
			tt.edit(s)
			if err := n.ov.Attach(t.Context(), s); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("attach: %v, want it to say %q", err, tt.want)
			}
			if diff := cmp.Diff(host, n.snapshot()); diff != "" {
				t.Errorf("host changed (-before +after):\n%s", diff)
			}
			w.do(func() error {
				if _, err := netlink.LinkByName("eth0"); !isNoLink(err) {
					t.Errorf("eth0 inside: %v", err)
				}
				return nil
			})
			// The same ID succeeds afterwards.
			if err := n.ov.Attach(t.Context(), specOf("bad", w, "10.244.1.2/24")); err != nil {
				t.Error(err)
			}
			if err := n.ov.Detach(t.Context(), "bad/eth0"); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAttachWaitsForTheBridge(t *testing.T) {
	c := newCluster(t, spec.OverlayNone, 1)
	n := c.nodes[0]
	n.start(t.TempDir())
	w := newNS(t, "w")
	s := specOf("early", w, "10.244.1.2/24")
	s.Interfaces[0].MTU = 1400
	done := make(chan error, 1)
	go func() { done <- n.ov.Attach(context.Background(), s) }()
	n.ov.Set(c.plan(0))
	if err := <-done; err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	s.ID, s.Interfaces[0].Bridge = "never", "nn-other"
	if err := n.ov.Attach(ctx, s); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "nn-other does not exist") {
		t.Errorf("attach without a bridge: %v", err)
	}
}

func TestAttachModeNone(t *testing.T) {
	c := newCluster(t, spec.OverlayNone, 1)
	c.start()
	w := newNS(t, "w")
	w.do(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return netlink.LinkSetDown(lo)
	})
	s := &spec.Attachment{ID: "lonely", Netns: w.path, Interfaces: []spec.Interface{{Network: "pods", Mode: spec.ModeNone}}}
	if err := c.nodes[0].ov.CheckAttached(t.Context(), s); err == nil {
		t.Error("check with lo down: no error")
	}
	if err := c.nodes[0].ov.Attach(t.Context(), s); err != nil {
		t.Error(err)
	}
	if err := c.nodes[0].ov.CheckAttached(t.Context(), s); err != nil {
		t.Error(err)
	}
	if err := c.nodes[0].ov.Detach(t.Context(), "lonely"); err != nil {
		t.Error(err)
	}
}

// A workload that asks DHCP for its address gets neither address nor routes.
func TestAttachWithoutAddress(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	w := newNS(t, "w")
	s := specOf("vm", w, "10.244.1.2/24")
	s.Interfaces[0].Addrs, s.Interfaces[0].Routes = nil, nil
	if err := c.nodes[0].ov.Attach(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	if err := c.nodes[0].ov.CheckAttached(t.Context(), s); err != nil {
		t.Error(err)
	}
	w.do(func() error {
		routes, err := netlink.RouteList(nil, netlink.FAMILY_V4)
		if len(routes) > 0 {
			t.Errorf("routes inside: %v", routes)
		}
		return err
	})
}

// A link that is not ours is never deleted, whatever its name.
func TestDetachSparesForeignLinks(t *testing.T) {
	c := newCluster(t, spec.OverlayNone, 1)
	c.start()
	n := c.nodes[0]
	n.do(func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = spec.HostIfName("ctr/eth0")
		return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs})
	})
	if err := n.ov.Detach(t.Context(), "ctr/eth0"); err != nil || !n.ov.Exists(spec.HostIfName("ctr/eth0")) {
		t.Errorf("detach: %v, the link is there: %v", err, n.ov.Exists(spec.HostIfName("ctr/eth0")))
	}
	if err := n.ov.Attach(t.Context(), specOf("ctr", newNS(t, "w"), "10.244.1.2/24")); !errors.Is(err, ErrForeign) {
		t.Errorf("attach: %v", err)
	}
}

// TestAnnounce: neighbours receive an ARP announcement (RFC 5227 §2.3).
func TestAnnounce(t *testing.T) {
	w, neighbour := newNS(t, "w"), newNS(t, "neighbour")
	wire(w, "eth0", neighbour, "eth0")
	neighbour.do(up("eth0", "192.0.2.8/24"))
	var c *arp.Client
	neighbour.do(func() error {
		ifi, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		c, err = arp.Dial(ifi)
		return err
	})
	defer c.Close()
	w.do(up("eth0", "192.0.2.7/24"))
	w.do(func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return announce(l, ip("192.0.2.7"))
	})
	if err := c.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	p, frame, err := c.Read()
	if err != nil {
		t.Fatal(err)
	}
	if p.Operation != arp.OperationRequest || p.SenderIP != ip("192.0.2.7") || p.TargetIP != p.SenderIP ||
		!slices.Equal(p.SenderHardwareAddr, frame.Source) || !slices.Equal(frame.Destination, ethernet.Broadcast) {
		t.Errorf("received %+v in %+v", p, frame)
	}
}

// Detaching needs no namespace: it may be gone, with its end of the pair.
func TestDetachAfterTheNamespace(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	w := newNS(t, "w")
	if err := n.ov.Attach(t.Context(), specOf("ctr", w, "10.244.1.2/24")); err != nil {
		t.Fatal(err)
	}
	w.do(func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return netlink.LinkDel(l) // what the kernel does with a namespace that goes
	})
	if n.ov.Exists(spec.HostIfName("ctr/eth0")) {
		t.Error("the host side outlives its peer")
	}
	if err := n.ov.Detach(t.Context(), "ctr/eth0"); err != nil {
		t.Error(err)
	}
}

// What a daemon left behind that died in the middle of an attachment does not
// keep the same ID from being attached again.
func TestAttachOverStaleHostSide(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	n.do(func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = spec.HostIfName("ctr/eth0")
		attrs.HardwareAddr, _ = net.ParseMAC(hostMAC("ctr/eth0")) // the alias was yet to come
		v := netlink.NewVeth(attrs)
		v.PeerName = "halfway"
		return netlink.LinkAdd(v)
	})
	w := newNS(t, "w")
	if err := n.ov.Attach(t.Context(), specOf("ctr", w, "10.244.1.2/24")); err != nil {
		t.Fatal(err)
	}
	if err := n.ov.CheckAttached(t.Context(), specOf("ctr", w, "10.244.1.2/24")); err != nil {
		t.Error(err)
	}
}

func TestParallelAttach(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.start()
	n := c.nodes[0]
	const count = 8
	errs := make(chan error, count)
	for i := range count {
		w := newNS(t, fmt.Sprintf("w%d", i))
		s := specOf(fmt.Sprintf("ctr%d", i), w, fmt.Sprintf("10.244.1.%d/24", i+2))
		go func() {
			errs <- errors.Join(n.ov.Attach(t.Context(), s), n.ov.CheckAttached(t.Context(), s))
		}()
	}
	for range count {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if d := n.drift(); d != 0 {
		t.Errorf("%d attachments count as drift", d)
	}
}
