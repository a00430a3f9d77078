package state

import (
	"net/netip"
	"testing"

	"nodenet/spec"
)

// The node of an explicit backend follows whoever has its address, without a change of the service.
func TestExplicitBackendFollowsItsAddress(t *testing.T) {
	me := newClaimant(1)
	at := netip.MustParseAddr("10.244.1.2")
	web := spec.Service{Namespace: "default", Name: "web", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}},
		Explicit: []spec.Backend{{Addr: at}}}
	self := me.self(t, "me", "192.168.1.1")
	s, err := NewStore(Options{Self: me.id, Epoch: 2, Records: []Record{self, me.rec(t, KindService, web.Key(), web)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	plain := s.Snapshot().View().NodeByID(me.id).Node
	withAddr := plain
	withAddr.Addrs = []netip.Addr{at}
	workload := Endpoint{ID: "w", Namespace: "default", Network: "pods", Ready: true, Addrs: []netip.Addr{at}}
	for _, step := range []struct {
		name string
		op   Op
		want NodeID
	}{
		{"a workload gets it", Put(Owner, KindEndpoint, "w", workload), me.id},
		{"the workload ends", Del(Owner, KindEndpoint, "w"), ""},
		{"the host gets it", Put(Owner, KindNode, "self", withAddr), me.id},
		{"the host loses it", Put(Owner, KindNode, "self", plain), ""},
	} {
		if _, err := s.Write(t.Context(), func(*Snapshot) ([]Op, error) { return []Op{step.op}, nil }); err != nil {
			t.Fatal(err)
		}
		if got := s.Snapshot().View().Service(web.Key()).Backends[0].RunsOn(); got != step.want {
			t.Errorf("%s: the backend runs on %q, want %q", step.name, got, step.want)
		}
		if err := s.CheckView(); err != nil {
			t.Errorf("%s: %v", step.name, err)
		}
	}
}
