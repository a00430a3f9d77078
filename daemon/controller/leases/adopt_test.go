package leases

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// A machine on a LAN keeps its endpoint, and so its name, when its server is forgotten.
func TestAdopt(t *testing.T) {
	e := fake.New(t)
	other := e.Other("node2")
	home := spec.Network{Name: "home", Prefix: netip.MustParsePrefix("192.168.1.0/24"), Overlay: spec.OverlayLAN,
		Bridge: "br0", DHCP: true}
	l := state.LeaseValue{Network: "home", Addr: netip.MustParseAddr("192.168.1.100"), MAC: "02:00:00:00:00:0a",
		Hostname: "printer", Server: other, Expires: e.Now().Unix() + 3600}
	e.Put(state.Put(state.Owner, state.KindNetwork, home.Name, home), state.Put(state.Lease, state.KindLease, l.Key(), l))
	if ops := adopt(e.Store.Snapshot()); len(ops) > 0 {
		t.Fatalf("the lease of a node that is merely dead is taken: %v", ops)
	}
	e.Put(state.Put(state.Cluster, state.KindForgotten, string(other), state.Forgotten{By: e.Self, Epoch: 3, Name: "node2"}))
	e.Put(adopt(e.Store.Snapshot())...)
	if ep := e.View().Machine("home", l.MAC); ep == nil || !ep.Serving || ep.Name != "printer" {
		t.Errorf("endpoint %+v, want printer", ep)
	}
	if ops := adopt(e.Store.Snapshot()); len(ops) > 0 {
		t.Errorf("a second pass changes %v", ops)
	}
}
