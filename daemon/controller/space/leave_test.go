package space

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestLeaveWaitsForMachines(t *testing.T) {
	onLAN := func(l *state.LeaseValue) { l.Network, l.Addr = "lan", netip.MustParseAddr("192.0.2.9") }
	for name, tt := range map[string]struct {
		change  func(*state.LeaseValue)
		serves  bool // DHCP on the LAN
		refusal string
	}{
		"a VM":               {change: func(*state.LeaseValue) {}, refusal: "depend on this node (vm 10.244.0.9)"},
		"ended":              {change: func(l *state.LeaseValue) { l.Ended = true }},
		"expired":            {change: func(l *state.LeaseValue) { l.Expires = 1 }},
		"a VM on a LAN":      {change: func(l *state.LeaseValue) { onLAN(l); l.OnPort = true }, refusal: "depend on this node"},
		"a PC":               {change: onLAN},
		"a PC's last server": {change: onLAN, serves: true, refusal: "last DHCP server"},
	} {
		t.Run(name, func(t *testing.T) {
			env, sp := newSpace(t)
			lan := spec.Network{Name: "lan", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayLAN,
				Bridge: "br0", Block: 30, NoGateway: true, Gateway: netip.MustParseAddr("192.0.2.1"), DHCP: tt.serves,
				First: netip.MustParseAddr("192.0.2.8"), Last: netip.MustParseAddr("192.0.2.63")}
			lan.Complete()
			l := state.LeaseValue{Network: "pods", Addr: netip.MustParseAddr("10.244.0.9"), MAC: "02:00:00:00:00:09",
				Hostname: "vm", Server: env.Self, Expires: time.Now().Add(time.Hour).Unix()}
			tt.change(&l)
			env.Put(state.Put(state.Owner, state.KindNetwork, "lan", lan), state.Put(state.Lease, state.KindLease, l.Key(), l))
			err := sp.checkNoWorkloads(env.Store.Snapshot())
			if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
				t.Errorf("%v, want %q", err, tt.refusal)
			}
		})
	}
}
