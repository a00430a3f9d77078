package dns

import (
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestWildcardSparesEndpoints: a device that resolves its endpoint again must not get an address inside its tunnel.
func TestWildcardSparesEndpoints(t *testing.T) {
	v := state.NewView(state.View{
		Nodes:   []state.NodeView{{WireGuard: &state.WireGuard{Names: []string{"vps.example.com:7947"}}}, {}},
		Ingress: []*spec.IngressRoute{{Host: "*.example.com"}},
	}, nil, nil)
	d := &state.DeviceView{Device: &state.Device{Grants: spec.DeviceGrants{Ingress: true, Exit: true}}}
	for host, want := range map[string]bool{"vault.example.com": true, "vps.example.com": false, "example.com": false} {
		if got := servedInTunnel(v, d, host); got != want {
			t.Errorf("%s is served in the tunnel: %v, want %v", host, got, want)
		}
	}
}
