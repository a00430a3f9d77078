package overlay

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestPTP: workloads without a common Ethernet reach one another by their node, also one that has a
// subnet because its runtime wants it so, and also after the bridge was made again.
func TestPTP(t *testing.T) {
	c := newCluster(t, spec.OverlayVXLAN, 1)
	c.view.Networks[0].Interfaces = spec.InterfacesPTP
	addrs := map[string]string{"a": "10.244.1.2/32", "b": "10.244.1.3/32", "c": "10.244.1.4/24"}
	var eps []*state.EndpointView
	for id, a := range addrs {
		eps = append(eps, &state.EndpointView{Owner: id1, Endpoint: &state.Endpoint{ID: id + "/eth0", Network: "pods",
			HostIf: spec.HostIfName(id + "/eth0"), Addrs: []netip.Addr{pfx(a).Addr()}}})
	}
	c.view = state.NewView(*c.view, eps, nil)
	c.start()
	n := c.nodes[0]
	at := map[string]*testNS{}
	for id, a := range addrs {
		at[id] = newNS(t, id)
		s := specOf(id, at[id], "10.244.1.2/24")
		s.Interfaces[0].Addrs[0].Prefix, s.Interfaces[0].Isolated = pfx(a), true
		if err := n.ov.Attach(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		at[id].echo(pfx(a).Addr().String() + ":7")
	}
	check := func() {
		t.Helper()
		for from, a := range addrs {
			for to, b := range addrs {
				if from != to {
					mustAsk(t, at[from], pfx(b).Addr().String()+":7", pfx(a).Addr().String())
				}
			}
		}
		p := c.plan(0)
		obs, err := n.ov.kernel.Observe(&p)
		if err != nil {
			t.Fatal(err)
		}
		for id := range addrs {
			if !obs.Links[spec.HostIfName(id+"/eth0")].Isolated {
				t.Errorf("the port of %s is not isolated", id)
			}
		}
	}
	check()
	drift := n.drift()
	n.do(func() error {
		l, err := netlink.LinkByName("nn-pods")
		if err != nil {
			return err
		}
		return netlink.LinkDel(l)
	})
	n.wait("the repair", func() bool { s := n.ov.Status().Line(); return n.drift() > drift && s.OK })
	check()
}
