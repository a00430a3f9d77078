package leases

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/dhcp"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

// TestLeaseTimeOfAScope: DHCP gives leases for as long as the network says.
func TestLeaseTimeOfAScope(t *testing.T) {
	cfg := fake.New(t).Config
	scopes := func(v *state.View) []dhcp.Scope {
		return Scopes(v, cfg, "cluster.local", netip.MustParseAddr("192.0.2.1"), func(string) int { return 1500 })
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

// The scopes are derived for each view, and so for each commit of leases.
func TestScopesBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	env := fake.New(t)
	nw := spec.Network{Name: "vms", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayNone,
		Prefix6: netip.MustParsePrefix("2001:db8::/64"), DHCP: true, DHCPv6: true}
	nw.Complete()
	env.Put(state.Put(state.Owner, state.KindNetwork, nw.Name, nw))
	v := env.View()
	mtu := func(string) int { return 1500 }

	var search4, search6 []string
	allocations := testing.AllocsPerRun(10, func() {
		search4 = Scopes(v, env.Config, "site.example", netip.MustParseAddr("198.51.100.1"), mtu)[0].Search
		search6 = Scopes6(v, "site.example", netip.Addr{}, mtu)[0].Search
	})
	budget.Check(t, "allocations for the scopes of a network", int(allocations))
	if !slices.Contains(search4, "svc.site.example") || !slices.Equal(search4, search6) {
		t.Errorf("search lists %q and %q, want those of the zone site.example", search4, search6)
	}
}
