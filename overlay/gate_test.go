package overlay

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// sealed returns a view in which network pods is encrypted.
func sealed() *state.View {
	v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
	v.Encryption = state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange}
	v.Networks[0].Phase = state.PhaseOn
	for i := range v.Nodes {
		v.Nodes[i].WireGuard = &state.WireGuard{Addr: netip.AddrFrom4([4]byte{240, 0, 0, byte(i + 1)})}
	}
	return v
}

// TestTunnelsWaitForGate: no VXLAN device is made while the packet rules are missing. Once they protect it, their
// faults keep no route out of the kernel.
func TestTunnelsWaitForGate(t *testing.T) {
	n, rules := newNS(t, "node"), errors.New("no rules")
	lan(t, map[string]*testNS{"192.0.2.1": n})
	var o *Overlay
	n.do(func() (err error) {
		o, err = New(Options{Gate: func(context.Context, uint64) error { return rules }})
		return err
	})
	defer o.Close()
	v := sealed()
	apply := func() error {
		v.Rev++
		p := Derive(v, testLocal())
		// The WireGuard device is not what this is about.
		p.Links, p.Routes, p.Sysctls = p.Links[1:], nil, nil
		o.Set(p)
		return o.loop.Pass(t.Context())
	}
	if err := apply(); !errors.Is(err, errNoGate) || o.HasLink("nv-pods") {
		t.Fatalf("without rules: %v; the tunnel exists: %t", err, o.HasLink("nv-pods"))
	}
	rules = nil
	if err := apply(); err != nil || !o.HasLink("nv-pods") {
		t.Fatalf("with rules: %v; the tunnel exists: %t", err, o.HasLink("nv-pods"))
	}
	rules, v.Nodes = errors.New("no rules"), v.Nodes[:2]
	if err := apply(); err != nil {
		t.Errorf("fewer nodes: %v", err)
	}
	v.Networks[0].TunnelID++
	if err := apply(); !errors.Is(err, errNoGate) {
		t.Errorf("another tunnel: %v", err)
	}
}

// TestWayBackIsEncrypted: the replies of all networks take one way, so it must not be that of an unencrypted network.
func TestWayBackIsEncrypted(t *testing.T) {
	v, l := sealed(), testLocal()
	l.Marks = 0xff000000
	v.Networks = append([]state.NetworkView{{Network: spec.Network{Name: "open", Prefix: pfx("10.243.0.0/16"),
		Overlay: spec.OverlayEthernet, TunnelID: 2, Remotes: []netip.Addr{ip("192.0.2.99")}}}}, v.Networks...)
	ways := 0
	for _, r := range Derive(v, l).Routes {
		if r.Table > wayTables {
			if ways++; r.Dev != "nv-pods" {
				t.Errorf("%s", r.spec())
			}
		}
	}
	if ways != 3 {
		t.Errorf("%d ways back, want 3", ways)
	}
}
