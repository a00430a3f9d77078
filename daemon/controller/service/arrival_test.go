package service

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// The VIP that another node has told its user is not overwritten because it arrives after the service.
func TestVIPArrivesLate(t *testing.T) {
	writer, there := newServices(t)
	if _, err := there.Add(t.Context(), fake.Web("")); err != nil {
		t.Fatal(err)
	}
	rec, _ := writer.Store.Snapshot().Get(state.ID{Class: state.Cluster, Kind: state.KindService, Key: "apps/web"})
	env, ss := newServices(t)
	if _, err := env.Store.Merge([]state.Record{rec}, true); err != nil {
		t.Fatal(err)
	}
	for _, after := range []time.Duration{0, arrivalWait} {
		ss.Now = func() time.Time { return time.Now().Add(after) }
		err := ss.assignVIPs(t.Context())
		if vip := env.View().Service("apps/web").VIP; err != nil || vip.IsValid() != (after > 0) {
			t.Errorf("after %s: VIP %s, %v", after, vip, err)
		}
	}
}

// A drain also waits for connections to a container's address, and to a backend's other network.
func TestCountFlowsOfOtherAddresses(t *testing.T) {
	a, at := netip.MustParseAddr, netip.MustParseAddrPort
	s := &state.ServiceView{
		Service: spec.Service{Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}},
		Shadows: []state.Place{{Addr: a("10.245.0.9")}},
		Backends: []state.BackendOf{{Key: "one", Addr: a("10.244.0.2"), Targets: []uint16{80},
			Others: []state.Place{{Addr: a("10.245.0.2")}}}},
	}
	flow := Flow{Proto: 6, Dest: at("10.245.0.9:80"), Target: at("10.245.0.2:80")}
	if got := countFlows(s, slices.Values([]Flow{flow})); got["one"] != 1 {
		t.Errorf("counted %v", got)
	}
}
