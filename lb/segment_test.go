package lb

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// On an Ethernet segment all machines are known, wherever they are: by MAC and address. What comes
// and goes costs its own elements.
func TestStations(t *testing.T) {
	at := func(id, mac, addr string, lease bool) *state.EndpointView {
		return &state.EndpointView{Owner: "other", Lease: lease, Endpoint: &state.Endpoint{ID: id, Network: "segment", MAC: mac,
			HostIf: "veth-" + id, Addrs: []netip.Addr{netip.MustParseAddr(addr)}}}
	}
	web, vm := at("web", "02:00:00:00:00:01", "10.50.7.2", false), at("vm", "02:00:00:00:00:02", "10.50.7.3", true)
	for _, tt := range []struct {
		overlay        string
		trusted        bool
		stations, macs int
	}{
		{overlay: spec.OverlayEthernet, stations: 2, macs: 2},
		{overlay: spec.OverlayEthernet, trusted: true, stations: 2, macs: 1},
		{overlay: spec.OverlayVXLAN},
	} {
		network := spec.Network{Name: "segment", Prefix: netip.MustParsePrefix("10.50.0.0/16"), Overlay: tt.overlay,
			Trusted: tt.trusted}
		v := state.NewView(state.View{Networks: []state.NetworkView{{Network: network}}}, []*state.EndpointView{web, vm}, nil)
		live := newLiveSets()
		o := newOrigins(v, &environment{l: Local{Self: "self"}}, live)
		if s, m := len(live[setStations][nft.V4].now), len(live[setMACs][nft.V4].now); s != tt.stations || m != tt.macs {
			t.Errorf("overlay %s: %d stations and %d MACs, want %d and %d", tt.overlay, s, m, tt.stations, tt.macs)
		}
		o.station(web, -1)
		o.station(vm, -1)
		if n := len(live[setStations][nft.V4].now) + len(live[setMACs][nft.V4].now); n != 0 {
			t.Errorf("overlay %s: %d elements are left", tt.overlay, n)
		}
	}
}
