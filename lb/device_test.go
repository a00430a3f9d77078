package lb

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

const laptop, phone, tablet = "10.95.0.7", "10.95.0.8", "10.95.0.9"

// deviceTable has a laptop and a tablet on this node and a phone on the other one. All may reach network pods, but the
// tablet is cut off.
func deviceTable() Table {
	v := testView()
	device := func(name, a string, node state.NodeID, problem string) state.DeviceView {
		return state.DeviceView{Problem: problem,
			Device: &state.Device{Name: name, Node: node, Addr: addr(a), Networks: []string{"gone", "lab", "pods"}}}
	}
	back := state.NetworkView{Network: spec.Network{Name: "back", Prefix: pfx("10.245.0.0/16"), Overlay: spec.OverlayVXLAN}}
	v = state.NewView(state.View{
		Rev: 9, Self: selfID, Networks: append(v.Networks, back), Publishes: v.Publishes, DeviceRange: pfx("10.95.0.0/20"),
		Encryption: state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange},
		Nodes: []state.NodeView{{ID: selfID, Node: state.Node{Name: "n1", Advertise: addr("192.0.2.11")}},
			{ID: otherID, Node: state.Node{Name: "n2", Advertise: addr("192.0.2.1")},
				Blocks: []state.Block{{Network: "pods", Prefix: pfx("10.244.1.0/24")}}}},
		Devices: []state.DeviceView{device("laptop", laptop, selfID, ""), device("phone", phone, otherID, ""),
			device("tablet", tablet, selfID, "cut off")},
	}, nil, append(slices.Collect(v.Services()), svc("db", "10.96.0.30", "tcp", 80, 0, "10.245.1.2:80@other"),
		svc("ssh", "10.96.0.31", "tcp", 22, 0, "10.244.1.1:22@other"), svc("lan", "10.96.0.32", "tcp", 80, 0, "192.0.2.50:80@other")))
	l := testLocal()
	l.DeviceLink, l.ClusterPrefixes, l.held = "nw-cluster", append(l.ClusterPrefixes, v.DeviceRange, back.Prefix), true
	return Derive(v, l)
}

// TestDevicesAreConfined: the same packets are dropped by our table, and by table nodenet-hold alone.
func TestDevicesAreConfined(t *testing.T) {
	table := deviceTable()
	rs := table.Ruleset()
	flushed := pruned(nft.Ruleset{Tables: new(hold).tables(&table, table.full()), Addrs: rs.Addrs, Routes: rs.Routes})
	const wg, workload = "nw-cluster", "10.244.0.2"
	for name, c := range map[string]struct{ in, src, dst, want string }{
		"a workload here":             {wg, laptop, "10.244.0.2:80/tcp", "accept"},
		"one of another node":         {wg, laptop, "10.244.1.2:80/tcp", "accept"},
		"from another node's device":  {"nn-vx1", phone, "10.244.0.2:80/tcp", "accept"},
		"a service, from its address": {wg, laptop, "10.96.0.24:80/tcp", "accept to 10.244.1.2:8080"},
		"a question":                  {wg, laptop, "10.96.0.10:53/udp", "accept"},
		"a ping to the resolver":      {wg, laptop, "10.96.0.10/echo", "accept"},
		"from a workload":             {"nn-t0", workload, laptop + ":80/tcp", "accept"},

		"another network":             {wg, laptop, "10.245.1.2:80/tcp", "drop"},
		"a network of this node":      {wg, laptop, "172.30.0.2:80/tcp", "drop"},
		"a service there":             {wg, laptop, "10.96.0.30:80/tcp", "drop to 10.245.1.2:80"},
		"a service of a node":         {wg, laptop, "10.96.0.31:22/tcp", "drop to 10.244.1.1:22"},
		"a service on the LAN":        {wg, laptop, "10.96.0.32:80/tcp", "drop to 192.0.2.50:80"},
		"another device":              {wg, laptop, phone + ":80/tcp", "drop"},
		"its node":                    {wg, laptop, "192.0.2.11:22/tcp", "drop"},
		"its node's tunnels":          {wg, laptop, "10.244.0.1:4789/udp", "drop"},
		"its node's other DNS":        {wg, laptop, "10.244.0.1:53/udp", "drop"},
		"another node's bridge":       {wg, laptop, "10.244.1.1:22/tcp", "drop"},
		"another node's tunnel":       {wg, laptop, "240.1.2.3:7946/udp", "drop"},
		"this node, from another one": {"nn-vx1", phone, "10.244.0.1:22/tcp", "drop"},
		"the internet":                {wg, laptop, "203.0.113.10:80/tcp", "drop"},
		"cut off":                     {wg, tablet, "10.244.0.2:80/tcp", "drop"},
		"cut off, a question":         {wg, tablet, "10.96.0.10:53/udp", "drop"},
		"its address on the LAN":      {"eth0", laptop, "10.244.0.2:80/tcp", "drop"},
		"from another network":        {"nn-t1", "172.30.0.2", laptop + ":80/tcp", "drop"},
		"from the LAN":                {"eth0", "192.0.2.50", laptop + ":80/tcp", "drop"},
	} {
		p := packet(c.in, c.src, c.dst)
		if v := nft.Trace(rs, p); verdictText(v) != c.want {
			t.Errorf("%s: %s by %v, want %s", name, verdictText(v), v.Path, c.want)
		}
		want := c.want
		if strings.Contains(want, " to ") { // nothing translates it
			want = "drop"
		}
		if v := nft.Trace(flushed, p); strings.TrimSuffix(verdictText(v), " notrack") != strings.TrimSuffix(want, " notrack") {
			t.Errorf("%s, after a flush: %s by %v, want %s", name, verdictText(v), v.Path, want)
		}
	}
	for state, want := range map[nft.State]string{nft.Established: "accept", nft.Related: "drop"} {
		p := nft.Packet{In: wg, Src: addr(laptop), Dst: netip.MustParseAddr("10.244.0.1"), Proto: nft.ICMP, State: state}
		if v := nft.Trace(rs, p); v.Action != want {
			t.Errorf("%s, to its node: %s, want %s", state, v.Action, want)
		}
	}
}

// TestDeviceRulesSurviveAFlush: the kernel takes the copies, and keeps them.
func TestDeviceRulesSurviveAFlush(t *testing.T) {
	s := newSpace(t)
	h := s.hold()
	defer h.close()
	table := deviceTable()
	for range 2 {
		if err := h.fill(&table, table.full()); err != nil {
			t.Fatal(err)
		}
	}
	s.nft("", "flush", "ruleset")
	got := s.nft("", "list", "table", "inet", HoldName)
	for _, want := range []string{"chain devices_input", "chain devices_forward", laptop + " . 10.244.0.0/16"} {
		if strings.Count(got, want) != 1 {
			t.Errorf("want %q once in:\n%s", want, got)
		}
	}
	s.nft("", "get", "element", "inet", HoldName, "gateways", "{ 10.244.1.1 }")
}
