package leases

import (
	"net/netip"
	"testing"
	"time"

	"nodenet/dhcp"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// TestLeaseTimeOfAScope: DHCP gives leases for as long as the network says.
func TestLeaseTimeOfAScope(t *testing.T) {
	cfg := fake.New(t).Config
	scopes := func(v *state.View) []dhcp.Scope {
		return Scopes(v, cfg, netip.MustParseAddr("192.0.2.1"), func(string) int { return 1500 })
	}
	v := &state.View{}
	for _, lease := range []time.Duration{0, 90 * time.Second} {
		v.Networks = append(v.Networks, state.NetworkView{
			Network: spec.Network{Name: "office", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayNone, DHCP: true,
				LeaseTime: spec.Duration(lease)},
			Own: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")},
		})
	}
	got := scopes(v)
	if len(got) != 2 || got[0].LeaseTime != time.Hour || got[1].LeaseTime != 90*time.Second {
		t.Errorf("scopes %+v, want leases of 1h and 1m30s", got)
	}
	v.Networks[1].DNS, v.Networks[1].Domain = []netip.Addr{netip.MustParseAddr("192.0.2.53")}, "office.example"
	if got = scopes(v); got[1].DNS[0] != v.Networks[1].DNS[0] || got[1].Search[0] != "office.example" {
		t.Errorf("scope %+v, want the network's own name server and domain", got[1])
	}
	v.Networks[0].NoGateway = true
	if got = scopes(v); len(got) != 2 || !got[0].Server.IsValid() || len(got[0].DNS) > 0 {
		t.Errorf("scopes %+v, want one without a gateway too", got)
	}
}
