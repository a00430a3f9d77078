package overlay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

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

// TestNothingOpensBeforeFilters: without the filters of this start, the kernel stays as it is, after a boot and after
// a restart. Later, a new network waits for the filters of its revision.
func TestNothingOpensBeforeFilters(t *testing.T) {
	n, w := newNS(t, "node"), newNS(t, "w")
	lan(t, map[string]*testNS{"192.0.2.1": n})
	const forwarding = "/proc/sys/net/ipv4/ip_forward"
	n.do(func() error { return os.WriteFile(forwarding, []byte("0"), 0) })
	v, refused := testView(spec.OverlayVXLAN, "10.244.1.0/24"), errors.New("refused")
	var o *Overlay
	var filtered uint64 // the revision in the kernel; 0: none
	start := func() {
		filtered = 0
		n.do(func() (err error) {
			o, err = New(Options{Gate: func(_ context.Context, rev uint64) error {
				if filtered == 0 || filtered < rev {
					return refused
				}
				return nil
			}})
			return err
		})
		t.Cleanup(o.Close)
	}
	apply := func() error {
		o.Set(Derive(v, testLocal()))
		return o.loop.Pass(t.Context())
	}
	wantClosed := func(step, network string) {
		t.Helper()
		before := n.snapshot()
		if err := apply(); !errors.Is(err, refused) {
			t.Errorf("%s: pass: %v", step, err)
		}
		a := specOf("ctr1", w, "10.244.1.2/24")
		a.Interfaces[0].Network = network
		if err := o.Attach(t.Context(), a); !errors.Is(err, errNoGate) || !errors.Is(err, refused) {
			t.Errorf("%s: attach: %v", step, err)
		}
		if diff := cmp.Diff(before, n.snapshot()); diff != "" {
			t.Errorf("%s: the kernel (-before +after):\n%s", step, diff)
		}
	}
	wantOpen := func(step, bridge string) {
		t.Helper()
		filtered = v.Rev
		if err := apply(); err != nil || !o.HasLink(bridge) {
			t.Fatalf("%s: %v; %s exists: %t", step, err, bridge, o.HasLink(bridge))
		}
	}

	start()
	wantClosed("boot", "pods")
	n.do(func() error {
		now, err := os.ReadFile(forwarding)
		if string(now) != "0\n" {
			t.Errorf("ip_forward is %q without filters", now)
		}
		return err
	})
	wantOpen("boot", "nn-pods")

	start()
	wantClosed("restart", "pods")
	wantOpen("restart", "nn-pods")

	v.Rev++
	v.Networks = append(v.Networks, state.NetworkView{Own: []netip.Prefix{pfx("172.30.0.0/24")},
		Network: spec.Network{Name: "vault", Prefix: pfx("172.30.0.0/24"), Overlay: spec.OverlayNone}})
	wantClosed("a new network", "vault")
	if err := o.Attach(t.Context(), specOf("ctr1", w, "10.244.1.2/24")); err != nil {
		t.Errorf("attach to a network that the filters have: %v", err)
	}
	wantOpen("a new network", "nn-vault")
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

// TestRoutesOutlastTheirFlows: a removed node's route goes after its flows. Other changes of a plan do not wait.
func TestRoutesOutlastTheirFlows(t *testing.T) {
	n := newNS(t, "node")
	lan(t, map[string]*testNS{"192.0.2.1": n})
	var o *Overlay
	var during []string
	n.do(func() (err error) {
		o, err = New(Options{FlowsEnded: func(context.Context, uint64) error {
			during = append(during, fmt.Sprint(n.snapshot()))
			return nil
		}})
		return err
	})
	defer o.Close()
	v := testView(spec.OverlayVXLAN, "10.244.1.0/24")
	all := v.Nodes
	apply := func(nodes []state.NodeView) string {
		v.Rev++
		v.Nodes = nodes
		o.Set(Derive(v, testLocal()))
		if err := o.loop.Pass(t.Context()); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(n.snapshot())
	}
	apply(all[:2])
	before := apply(all)
	if after := apply(all[:2]); after == before {
		t.Fatal("the node's route has stayed")
	}
	if diff := cmp.Diff([]string{before}, during); diff != "" {
		t.Errorf("the kernel at each wait (-want +got):\n%s", diff)
	}
}
