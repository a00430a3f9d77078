package lostaccess

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/overlay/conntrack"
	"nodenet/spec"
)

func TestLoss(t *testing.T) {
	addr, prefix := netip.MustParseAddr, netip.MustParsePrefix
	status := api.Status{Node: "self", NodeID: "self", Advertise: addr("192.168.1.11"),
		Peers: []api.Peer{{Name: "other", ID: "other", Address: addr("192.168.1.12")}}}
	trust := api.Trust{Rules: []api.TrustRule{{Prefix: prefix("192.168.1.7/32")}}}
	view := viewOf(&status, &trust, []spec.Network{{Name: "pods", Overlay: spec.OverlayVXLAN, Prefix: prefix("10.244.0.0/16")}})
	h := host{view: view, resolver: addr("10.96.0.10"), webPorts: []uint16{80, 443}, marks: 0xff000000,
		workloads: map[netip.Addr]api.Endpoint{addr("10.244.0.2"): {Network: "pods"}},
		vips:      map[netip.Addr]bool{addr("10.96.0.20"): true},
		clients: access.Derive(view, access.Host{Node: "self", Docker: access.Docker{Bridges: []string{"docker0"}},
			Addrs: []access.Address{{Interface: "eth0", Prefix: prefix("192.168.1.11/24")},
				{Interface: "wan", Prefix: prefix("203.0.113.7/24")}, {Interface: "wan", Prefix: prefix("10.19.0.7/16")},
				{Interface: "docker0", Prefix: prefix("172.17.0.1/16")}}})}

	for _, tt := range []struct {
		from, to, backend, loses string
		mark                     uint32
	}{
		{from: "192.168.1.50", to: "10.244.0.2:80", loses: "routed"},
		{from: "192.168.1.50", to: "10.96.0.20:80", backend: "10.244.0.2:80", loses: "routed"},
		{from: "172.17.0.2", to: "10.244.0.2:80", loses: "routed"},
		{from: "172.17.0.2", to: "10.96.0.10:53", loses: "cluster names"},
		{from: "10.19.0.9", to: "10.19.0.7:443", loses: "private routes"},
		{from: "192.168.1.50", to: "198.51.100.1:443", loses: "forwarding"},
		{from: "192.168.1.50", to: "10.244.0.2:80", mark: 1 << 24},
		{from: "192.168.1.50", to: "192.168.1.11:8080", backend: "10.244.0.2:80"},
		{from: "192.168.1.50", to: "192.168.1.11:53"},
		{from: "192.168.1.7", to: "10.244.0.2:80"},
		{from: "192.168.1.12", to: "10.244.0.2:80"},
		{from: "10.244.1.2", to: "198.51.100.1:443"},
		{from: "198.51.100.1", to: "203.0.113.7:443"},
	} {
		c := conntrack.Connection{Src: netip.AddrPortFrom(addr(tt.from), 40000), Dest: netip.MustParseAddrPort(tt.to), Mark: tt.mark}
		c.Target = c.Dest
		if tt.backend != "" {
			c.Target = netip.MustParseAddrPort(tt.backend)
		}
		if got := h.loss(c).Loses; !strings.HasPrefix(got, tt.loses) || tt.loses == "" && got != "" {
			t.Errorf("%+v: loses %q", tt, got)
		}
	}
}

// An upgraded node of a mixed cluster has no warning that would tell the former default from a choice.
func TestOpenOnlyUntilTheUpgrade(t *testing.T) {
	status := api.Status{Version: "0.5.0"}
	trust := api.Trust{TrustMode: api.TrustMode{Open: true}}
	if viewOf(&status, &trust, nil).Trust.Closed {
		t.Error("a cluster that was opened by choice would be closed")
	}
	trust.ClosesAfterUpgrade = true
	if !viewOf(&status, &trust, nil).Trust.Closed {
		t.Error("a cluster without a choice would stay open")
	}
}
