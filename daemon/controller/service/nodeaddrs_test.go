package service

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestCheckNodeAddresses(t *testing.T) {
	host, other := netip.MustParseAddr("192.0.2.12"), netip.MustParseAddr("192.0.2.99")
	v := state.NewView(state.View{Nodes: []state.NodeView{
		{ID: "b", TunnelPorts: []uint16{8472}, Node: state.Node{Name: "n2", Addrs: []netip.Addr{host}, SyncPort: 8947}},
	}}, nil, nil)
	tests := map[string]struct {
		addr netip.Addr
		port spec.ServicePort
		ok   bool
	}{
		"another port":               {host, spec.ServicePort{Protocol: "tcp", Port: 88}, true},
		"the node's port":            {host, spec.ServicePort{Protocol: "tcp", Port: 8947}, false},
		"its tunnel's, in a range":   {host, spec.ServicePort{Protocol: "udp", Port: 8000, Last: 9000}, false},
		"the port, another protocol": {host, spec.ServicePort{Protocol: "tcp", Port: 8472}, true},
		"the port, another address":  {other, spec.ServicePort{Protocol: "tcp", Port: 8947}, true},
	}
	for name, tt := range tests {
		s := spec.Service{Addresses: []netip.Addr{tt.addr}, Ports: []spec.ServicePort{tt.port}}
		if err := checkNodeAddresses(v, &s); (err == nil) != tt.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
