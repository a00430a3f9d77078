package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"

	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// The plan's text, the differ, the kernel and the cleanup take a kind of link from its type and its row in kinds.
func TestKindIsATypeAndARow(t *testing.T) {
	c := newCluster(t, spec.OverlayNone, 1)
	n := c.nodes[0]
	n.start(t.TempDir())
	defer n.stop()
	rev := uint64(100)
	apply := func(change func(*Plan), want ...string) {
		t.Helper()
		p := c.plan(0)
		rev++
		p.Rev = rev
		change(&p)
		n.ops.take()
		n.set(p)
		if diff := cmp.Diff(want, n.ops.take()); diff != "" {
			t.Errorf("operations (-want +got):\n%s", diff)
		}
	}
	with := func(mode string, mtu int) func(*Plan) {
		return func(p *Plan) {
			p.Links = append(p.Links, link.Link{Name: "uplink", Network: "pods", Parent: "eth0", Master: "nn-pods", MTU: mtu, Up: true, Kind: link.Macvlan{Mode: mode}})
		}
	}
	n.set(c.plan(0))
	apply(with("bridge", 1500), "ip link add link eth0 name uplink mtu 1500 alias nodenet:pods type macvlan mode bridge", "ip link set uplink master nn-pods up")
	apply(with("bridge", 1400), "ip link set uplink mtu 1400")
	apply(with("private", 1400), "ip link del uplink", "ip link add link eth0 name uplink mtu 1400 alias nodenet:pods type macvlan mode private",
		"ip link set uplink master nn-pods up")
	apply(func(*Plan) {}, "ip link del uplink")
}

// TestTunnelPortTaken: what keeps a tunnel from its port or its identifier is named.
func TestTunnelPortTaken(t *testing.T) {
	n := newNS(t, "taken")
	n.do(func() error {
		k, err := newNetlinkKernel()
		if err != nil {
			return err
		}
		defer k.Close()
		k.explain = func(err error) error { return fmt.Errorf("%w by fastd (pid 7)", err) }
		ours := link.Link{Name: "nv-pods", Network: "pods", MTU: 1450, Kind: link.VXLAN{VNI: 1, Port: 4789, Local: ip("127.0.0.1")}}
		setUp := func() string {
			if err := k.AddLink(ours); err != nil {
				return err.Error()
			}
			defer k.DelLink(ours.Name)
			return fmt.Sprint(k.SetLink(link.Link{Name: ours.Name, Up: true}))
		}
		want := func(text string) {
			t.Helper()
			if got := setUp(); !strings.Contains(got, text) {
				t.Errorf("%q, want %q in it", got, text)
			}
		}
		other, err := net.ListenPacket("udp4", "0.0.0.0:4789")
		if err != nil {
			return err
		}
		want("listen udp :4789: address already in use by fastd (pid 7)")
		other.Close()

		// Flannel's and Cilium's devices take all identifiers of a port, others one.
		for _, l := range []struct {
			netlink.Vxlan
			want string
		}{
			{netlink.Vxlan{FlowBased: true, Port: 4789}, "address already in use by the VXLAN device flannel.1"},
			{netlink.Vxlan{VxlanId: 1, Port: 4789}, "the VXLAN device flannel.1 has vxlan id 1 dstport 4789"},
		} {
			l.LinkAttrs = netlink.LinkAttrs{Name: "flannel.1"}
			if err := netlink.LinkAdd(&l.Vxlan); err != nil {
				return err
			}
			if err := netlink.LinkSetUp(&l.Vxlan); err != nil {
				return err
			}
			want(l.want)
			if err := netlink.LinkDel(&l.Vxlan); err != nil {
				return err
			}
		}
		want("<nil>")
		return nil
	})
}

// TestHostPorts: network cards become ports of a bond and are given back as they were; those that carry
// an address of the host, or are somebody else's ports, are left alone.
func TestHostPorts(t *testing.T) {
	k := newFake()
	k.links["eth1"] = link.Link{Name: "eth1", Up: true, Kind: link.Other("device")}
	k.links["eth2"] = link.Link{Name: "eth2", Kind: link.Other("device")}
	k.links["eth3"] = link.Link{Name: "eth3", Up: true, Kind: link.Other("device"), Addrs: []netip.Prefix{pfx("192.168.1.5/24")}}
	k.links["eth4"] = link.Link{Name: "eth4", Master: "br0", Kind: link.Other("device")}
	dir := t.TempDir()
	plan := func(links ...spec.Link) *Plan {
		p := Derive(&state.View{}, Local{Declared: links})
		return &p
	}
	apply := func(p *Plan, want ...string) {
		t.Helper()
		o, err := New(Options{Kernel: k, StateDir: dir})
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = o.apply(t.Context(), p)
		if len(want) == 0 && err != nil {
			t.Errorf("apply: %v", err)
		}
		for _, w := range want {
			if err == nil || !strings.Contains(err.Error(), w) {
				t.Errorf("%v, want %q in it", err, w)
			}
		}
	}
	bond := spec.Link{Name: "uplink", Kind: spec.LinkBond, Mode: "active-backup", Devices: []string{"eth1", "eth2"}}
	apply(plan(bond))
	for _, dev := range bond.Devices {
		if l := k.links[dev]; l.Master != "uplink" || !l.Up {
			t.Errorf("%s is not a port: %+v", dev, l)
		}
	}
	apply(plan()) // by another daemon
	if a, b := k.links["eth1"], k.links["eth2"]; a.Master != "" || b.Master != "" || !a.Up || b.Up {
		t.Errorf("not as before: %+v and %+v", a, b)
	}
	if _, err := os.Stat(filepath.Join(dir, "ports.json")); err == nil {
		t.Error("ports.json is left")
	}
	bond.Devices, bond.Addrs = []string{"eth3", "eth4", "eth5"}, []netip.Prefix{pfx("10.17.0.1/24")}
	apply(plan(bond), "eth3 is not a port of uplink: it carries an address of the host, 192.168.1.5/24",
		"eth4 is not a port of uplink: it is a port of br0", "eth5 is not a port of uplink: there is no such device")
	if l := k.links["eth3"]; l.Master != "" || !l.Up {
		t.Errorf("eth3 was changed: %+v", l)
	}
	bond.Devices, bond.Addrs = []string{"eth3"}, nil // it takes the host's address over, see Overlay.uplinks
	apply(plan(bond))
	if l := k.links["eth3"]; l.Master != "" || !l.Up {
		t.Errorf("eth3 was changed without a record of its address: %+v", l)
	}
	// The guard gives it back, and has not put the address there yet.
	k.links["eth3"] = link.Link{Name: "eth3", Kind: link.Other("device")}
	record := cards{dir}.record()
	if err := record.save(map[string]*card{"eth3": {Bridge: "uplink", Addrs: []netip.Prefix{pfx("192.168.1.5/24")}}}); err != nil {
		t.Fatal(err)
	}
	apply(plan(bond))
	if l := k.links["eth3"]; l.Master != "" || l.Up {
		t.Errorf("eth3 was changed on its way back to the host: %+v", l)
	}
}

// TestCardBelowVLAN: a card that is down is set up for a VLAN on it, and down again after that, unless the host
// uses it by then.
func TestCardBelowVLAN(t *testing.T) {
	k := newFake()
	dir := t.TempDir()
	apply := func(vlans ...int) {
		t.Helper()
		v, l := &state.View{}, Local{Net: host.Net{Devices: map[string]host.Device{"eth1": {MTU: 1500}, "eth2": {MTU: 1500}}}}
		for _, id := range vlans {
			v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: fmt.Sprint("v", id), Overlay: spec.OverlayLAN,
				Prefix: pfx("10.12.0.0/24"), Uplinks: []string{"eth1", "eth2"}, VLAN: id}})
		}
		p := Derive(v, l)
		o, err := New(Options{Kernel: k, StateDir: dir})
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := o.apply(t.Context(), &p); err != nil {
			t.Errorf("apply: %v", err)
		}
	}
	for _, dev := range []string{"eth1", "eth2"} {
		k.links[dev] = link.Link{Name: dev, Kind: link.Other("device")}
	}
	apply(100, 200)
	for _, id := range []string{"100", "200"} {
		if l := k.links["eth1."+id]; !k.links["eth1"].Up || !l.Up || l.Parent != "eth1" || l.Master != "nn-v"+id {
			t.Errorf("%+v on %+v", l, k.links["eth1"])
		}
	}
	apply(200)
	if _, there := k.links["eth1.100"]; there || !k.links["eth1"].Up {
		t.Errorf("after one of two VLANs has gone: %+v", k.links)
	}
	used := k.links["eth2"]
	used.Addrs = []netip.Prefix{pfx("192.168.7.1/24")}
	k.links["eth2"] = used
	apply()
	if k.links["eth1"].Up || !k.links["eth2"].Up {
		t.Errorf("after both have gone: %+v", k.links)
	}
}
