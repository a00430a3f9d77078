package overlay

import (
	"net/netip"
	"slices"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestWhoGetsHairpinMode(t *testing.T) {
	const backend, other = "52:54:00:00:00:01", "52:54:00:00:00:02"
	l := testLocal()
	lease := func(mac, addr string) *state.EndpointView {
		return &state.EndpointView{Owner: l.Self, Lease: true,
			Endpoint: &state.Endpoint{ID: "lease/pods/" + addr, Network: "pods", MAC: mac, Addrs: []netip.Addr{ip(addr)}}}
	}
	v := state.NewView(state.View{Self: l.Self}, []*state.EndpointView{lease(backend, "10.244.0.2"), lease(other, "10.244.0.3")},
		[]*state.ServiceView{{Service: spec.Service{Namespace: "default", Name: "web"},
			Backends: []state.BackendOf{{Addr: ip("10.244.0.2")}}}})
	for name, c := range map[string]struct {
		macs   []string
		oneWay bool
		want   []string
	}{
		"a backend":          {[]string{backend}, true, []string{"tap0"}},
		"no backend":         {[]string{other}, true, nil},
		"a bridge inside":    {[]string{backend, other}, true, nil},
		"its packets return": {[]string{backend}, false, nil},
	} {
		l.Guests = []Guest{{Name: "tap0", Network: "pods", MACs: c.macs, OneWay: c.oneWay}}
		if got := Derive(v, l).Hairpins; !slices.Equal(got, c.want) {
			t.Errorf("%s: hairpin mode for %v, want %v", name, got, c.want)
		}
	}
}
