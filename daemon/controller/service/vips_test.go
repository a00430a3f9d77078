package service

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Each write reads all services, and makes a view that all components apply.
func TestServicesOfANodefileGetAddressesTogether(t *testing.T) {
	const n, ports = 50, 30
	env, ss := newServices(t)
	cfg := *env.Config
	for i := range n {
		cfg.Services = append(cfg.Services, spec.Service{Namespace: "default", Name: fmt.Sprintf("web%02d", i),
			NodePorts: i <= ports, Ports: []spec.ServicePort{{Port: 80, Protocol: "tcp"}}})
	}
	env.Declare(&cfg)
	ss.Config.ServiceRange.NodePorts = spec.PortRange{First: 30001, Last: 30000 + ports} // one too few

	before := env.Store.Snapshot().Rev()
	if err := ss.assignVIPs(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "service web30.default: ") {
		t.Errorf("error %v, want that web30 got no node port", err)
	}
	if writes := env.Store.Snapshot().Rev() - before; writes != 2 {
		t.Errorf("%d writes, want one for the services before web30 and one for those after it", writes)
	}
	vips, nodePorts := map[netip.Addr]bool{}, map[uint16]bool{}
	for s := range env.View().Services() {
		vips[s.VIP], nodePorts[s.Ports[0].NodePort] = true, true
	}
	delete(vips, netip.Addr{})
	delete(nodePorts, 0)
	if len(vips) != n-1 || len(nodePorts) != ports {
		t.Errorf("%d different VIPs and %d node ports, want %d and %d", len(vips), len(nodePorts), n-1, ports)
	}
}

func TestAllocatedTwice(t *testing.T) {
	env, ss := newServices(t)
	vip := state.VIP{Addr: netip.MustParseAddr("10.96.0.77"), NodePorts: map[string]uint16{"80/tcp": 30080}}
	for i, name := range []string{"b", "a"} { // the later one wins
		s := spec.Service{Name: name, NodePorts: true, Ports: []spec.ServicePort{{Name: "x", Port: 80}, {Name: "y", Port: 81}}}
		s.Complete()
		vip.NodePorts["81/tcp"] = uint16(30082 - i)
		env.Put(putService(s), state.Put(state.Cluster, state.KindVIP, s.Key(), vip))
	}
	if err := ss.assignVIPs(t.Context()); err != nil || len(env.View().Conflicts) != 2 {
		t.Fatalf("while a removal may still arrive: %v, conflicts %v", err, env.View().Conflicts)
	}
	ss.Now = func() time.Time { return time.Now().Add(duplicateRest) }
	if err := ss.assignVIPs(t.Context()); err != nil {
		t.Fatal(err)
	}
	v := env.View()
	if a := v.Service("default/a"); a.VIP != vip.Addr || a.Ports[0].NodePort != 30080 || len(v.Conflicts) > 0 {
		t.Errorf("the winner has %s and %v; conflicts %v", a.VIP, a.Ports, v.Conflicts)
	}
	if b := v.Service("default/b"); !b.VIP.IsValid() || b.Ports[0].NodePort == 0 || b.Ports[1].NodePort != 30082 {
		t.Errorf("the loser has %s and %+v, want new ones and 30082 as before", b.VIP, b.Ports)
	}
}

func TestBackendOfRemovedServiceIsCollected(t *testing.T) {
	env, ss := newServices(t)
	for _, name := range []string{"removed", "of-labels"} {
		b := state.Backend{Namespace: "apps", Service: name, Backend: spec.Backend{Addr: netip.MustParseAddr("192.0.2.1")}}
		env.Put(state.Put(state.Cluster, state.KindBackend, backendKey(b), b))
	}
	env.Put(state.Op{Class: state.Cluster, Kind: state.KindService, Key: "apps/removed", Delete: true, Intent: true})
	sn, now := env.Store.Snapshot(), time.Now()
	early, ops := ss.orphanOps(sn, now, true), ss.orphanOps(sn, now.Add(serviceRest), true)
	if len(early) > 0 || len(ops) != 1 || ops[0].Key != "apps/removed/192.0.2.1:0" {
		t.Errorf("removed %v at once, and then %v", early, ops)
	}
}
