package service

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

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
