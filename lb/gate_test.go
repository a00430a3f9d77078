package lb

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// gateView has the encrypted network pods with VNI 7, and one that stays unencrypted with VNI 8. The other node is
// behind a router at 203.0.113.5.
func gateView(p state.Phase, endpoints []*state.EndpointView, services ...*state.ServiceView) *state.View {
	return state.NewView(state.View{
		Rev: 20 + uint64(p), Self: selfID, Encryption: state.Encryption{Phase: p, Range: state.DefaultTunnelRange},
		Networks: []state.NetworkView{
			{Network: spec.Network{Name: "open", Prefix: pfx("10.243.0.0/16"), Overlay: spec.OverlayVXLAN, TunnelID: 8}},
			{Phase: p, Network: spec.Network{Name: "pods", Prefix: pfx("10.244.0.0/16"), Prefix6: pfx("fd00:10:244::/112"),
				Overlay: spec.OverlayVXLAN, TunnelID: 7}},
		},
		Nodes: []state.NodeView{
			{ID: selfID, Node: state.Node{Name: "n1", Advertise: addr("192.0.2.11")},
				WireGuard: &state.WireGuard{Addr: addr("240.0.0.1"), Port: 7947}},
			{ID: otherID, Node: state.Node{Name: "n2", Advertise: addr("192.168.1.10")},
				WireGuard: &state.WireGuard{Addr: addr("240.0.0.2"), Port: 7947, Public: []netip.AddrPort{ap("203.0.113.5:443")}}},
		},
	}, endpoints, services)
}

func gateLocal() Local {
	l := testLocal()
	l.NodeAddrs = append(l.NodeAddrs, addr("240.0.0.1"))
	l.DeviceLink = "nw-cluster"
	l.Encryption = Encryption{Underlay: "eth0", Shared: []netip.Prefix{pfx("10.244.200.0/24")}}
	return l
}

func TestGate(t *testing.T) {
	const never, wg, host = state.PhaseOn + 1, "nw-cluster", "192.0.2.11"
	for name, tt := range map[string]struct {
		in, src, dst, out string
		vni               uint32
		stopped           state.Phase // from this one on
	}{
		"VXLAN in, encrypted":           {wg, "240.0.0.2", "240.0.0.1:4789/udp", "", 7, never},
		"VXLAN in, unencrypted":         {"eth0", "192.0.2.12", host + ":4789/udp", "", 7, state.PhaseOn},
		"VXLAN in, over IPv6":           {"eth0", "2001:db8::12", "[2001:db8::11]:4789/udp", "", 7, state.PhaseOn},
		"VXLAN in, from no node":        {wg, "10.250.0.2", "240.0.0.1:4789/udp", "", 7, state.PhaseTrial},
		"VXLAN in, forged":              {"eth0", "240.0.0.2", "240.0.0.1:4789/udp", "", 7, state.PhaseTrial},
		"VXLAN in, unencrypted network": {"eth0", "192.0.2.12", host + ":4789/udp", "", 8, never},
		"VXLAN in, another port":        {"eth0", "192.0.2.12", host + ":8472/udp", "", 7, never},
		"VXLAN out, encrypted":          {"", "240.0.0.1", "240.0.0.2:4789/udp", wg, 7, never},
		"VXLAN out, unencrypted":        {"", host, "192.0.2.12:4789/udp", "", 7, state.PhaseOn},
		"VXLAN out, by a wrong route":   {"", "240.0.0.1", "240.0.0.2:4789/udp", "", 7, state.PhaseTrial},
		"VXLAN out, another network":    {"", host, "192.0.2.12:4789/udp", "", 8, never},
		"VXLAN of others, forwarded":    {"eth1", "198.51.100.1", "192.0.2.12:4789/udp", "", 7, never},
		"WireGuard in":                  {"eth0", "203.0.113.5", host + ":7947/udp", "", 0, never},
		"workload past the shortcut":    {wg, "10.244.1.2", "10.244.0.2:80/tcp", "", 0, state.PhaseTrial},
		"workload past it, IPv6":        {wg, "fd00:10:244::102", "[fd00:10:244::2]:80/tcp", "", 0, state.PhaseTrial},
		"workload past it, to the host": {wg, "10.244.1.2", host + ":22/tcp", "", 0, state.PhaseTrial},
		"membership":                    {wg, "240.0.0.2", "240.0.0.1:7946/udp", "", 0, never},
		"LAN to the tunnel address":     {"eth0", "192.0.2.12", "240.0.0.1:22/tcp", "", 0, state.PhaseTrial},
		"workload to its node's":        {"nn-t0", "10.244.0.2", "240.0.0.1:22/tcp", "", 0, state.PhaseTrial},
		"workload to another node's":    {"nn-t0", "10.244.0.2", "240.0.0.2:22/tcp", wg, 0, state.PhaseTrial},
		"workload there by a service":   {"nn-t0", "10.244.0.2", "10.96.1.1:80/tcp", wg, 0, state.PhaseTrial},
		"workload to WireGuard":         {"nn-t0", "10.244.0.2", "192.168.1.10:7947/udp", "", 0, state.PhaseOff},
		"workload to its router's port": {"nn-t0", "10.244.0.2", "203.0.113.5:443/udp", "", 0, state.PhaseOff},
		"plain route in":                {"eth0", "10.244.1.2", "10.244.0.2:80/tcp", "", 0, state.PhaseOn},
		"plain route in, IPv6":          {"eth0", "fd00:10:244::102", "[fd00:10:244::2]:80/tcp", "", 0, state.PhaseOn},
		"plain route out":               {"nn-t0", "10.244.0.2", "10.244.1.2:80/tcp", "", 0, state.PhaseOn},
		"own block by the underlay":     {"eth0", "10.244.0.9", "10.244.0.2:80/tcp", "", 0, state.PhaseOn},
		"own block by a plugin's link":  {"veth7", "10.244.0.9", "10.244.0.2:80/tcp", "", 0, never},
		"the host's LAN in the range":   {"eth0", "10.244.200.7", host + ":22/tcp", "", 0, never},
		"tunnel in":                     {"nn-vx1", "10.244.1.2", "10.244.0.2:80/tcp", "", 0, never},
		"tunnel out":                    {"nn-t0", "10.244.0.2", "10.244.1.2:80/tcp", "nn-vx1", 0, never},
		"a client outside":              {"eth0", "192.0.2.1", "10.244.0.2:80/tcp", "", 0, never},
		"the internet":                  {"nn-t0", "10.244.0.2", "198.51.100.1:80/tcp", "", 0, never},
	} {
		for p := range never {
			rs := Derive(gateView(p, nil, svc("leads", "10.96.1.1", "tcp", 80, 0, "240.0.0.2:22@other")), gateLocal()).Ruleset()
			pkt := packet(tt.in, tt.src, tt.dst)
			pkt.VNI, pkt.Uplink = tt.vni, tt.out
			if v := nft.Trace(rs, pkt); (v.Action != "accept") != (p >= tt.stopped) {
				t.Errorf("%s, phase %s: %s after %s", name, p, v.Action, strings.Join(v.Path, " "))
			}
		}
	}
}

// TestWorkloadToAnotherHost: a network without masquerade still reaches other nodes' hosts, whose gates would drop
// its addresses. Its replies to a node never take the underlay.
func TestWorkloadToAnotherHost(t *testing.T) {
	l := gateLocal()
	l.Bridges[0].Masquerade = false
	rs := Derive(gateView(state.PhaseOn, nil), l).Ruleset()
	reply := packet("nn-t0", "10.244.0.2", "192.168.1.10:40000/tcp")
	reply.State = nft.Established
	for want, p := range map[string]nft.Packet{"accept masquerade": packet("nn-t0", "10.244.0.2", "192.168.1.10:5432/tcp"),
		"accept": packet("nn-t0", "10.244.0.2", "192.168.1.99:5432/tcp"), "drop": reply} {
		if got := verdictText(nft.Trace(rs, p)); got != want {
			t.Errorf("to %s: %s, want %s", p.Dst, got, want)
		}
	}
}

// TestPrivateAddressOfAnotherSite: the machine that has such an address here is neither a node nor a backend.
func TestPrivateAddressOfAnotherSite(t *testing.T) {
	db := &state.EndpointView{Owner: selfID, Endpoint: &state.Endpoint{ID: "db", Network: "pods", Namespace: "default",
		Addrs: []netip.Addr{addr("10.244.0.2")}}}
	onHost := &state.EndpointView{Owner: otherID, Endpoint: &state.Endpoint{ID: "agent", Mode: spec.ModeHost}}
	s := svc("agent", "10.96.1.1", "tcp", 80, 0, "192.168.1.10:80@other")
	s.Backends[0].Endpoint = "agent"
	v := gateView(state.PhaseOn, []*state.EndpointView{db, onHost}, s)
	v.Policies = []*spec.Policy{{Namespace: "default", Name: "nodes",
		Ingress: []spec.PolicyRule{{Peers: []spec.PolicyPeer{{Node: true}}}}}}
	for _, remote := range []bool{false, true} {
		l := gateLocal()
		l.Encryption.Remote = map[state.NodeID]bool{otherID: remote}
		rs := Derive(v, l).Ruleset()
		for _, p := range []nft.Packet{packet("eth0", "192.168.1.10", "10.244.0.2:80/tcp"), packet("", "10.244.0.1", "10.96.1.1:80/tcp")} {
			if got := nft.Trace(rs, p).Action; (got == "accept") == remote {
				t.Errorf("%s to %s, remote %t: %s", p.Src, p.Dst, remote, got)
			}
		}
	}
}

// TestGateInKernel: plain routes end in phase on, stay closed without our table, and open again.
func TestGateInKernel(t *testing.T) {
	tp := newTopology(t, testView())
	set := func(v *state.View, rev uint64) {
		v.Rev = rev
		tp.lb.Set(v, gateLocal())
		eventually(t, "the view is applied", func() bool { return tp.lb.Status().Line().Applied == rev })
	}
	plain := func(want ...string) string { return tp.w1.call("tcp", "10.244.1.2:8080", want...) }
	for i, p := range []state.Phase{state.PhaseCarry, state.PhaseOn, state.PhaseOff, state.PhaseOn} {
		set(gateView(p, nil), 100+uint64(i))
		want := "far 10.244.0.2"
		if p == state.PhaseOn {
			want = "timeout"
		}
		if got := plain(want); got != want {
			t.Errorf("phase %s: %s, want %s", p, got, want)
		}
	}
	calls(t, tp.w1, "tcp", "192.0.2.1:7000", "internet 192.0.2.11")
	table := Derive(gateView(state.PhaseOn, nil), gateLocal())
	tp.halt()
	h := tp.node.hold()
	defer h.close()
	if err := h.fill(&table, table.full()); err != nil {
		t.Fatal(err)
	}
	tp.node.nft("", "flush", "ruleset")
	if got := plain(); got != "timeout" {
		t.Errorf("after a flush: %s, want no connection", got)
	}
}
