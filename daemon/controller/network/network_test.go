package network_test

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/network"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func open(t *testing.T) (*fake.Env, *network.Networks) {
	env := fake.New(t)
	return env, network.New(env.Env)
}

func prefix(s string) netip.Prefix { return netip.MustParsePrefix(s) }

// add makes a network and fails the test where that is refused.
func add(t *testing.T, ns *network.Networks, n spec.Network) *spec.Network {
	t.Helper()
	made, err := ns.Add(t.Context(), n)
	if err != nil {
		t.Fatal(err)
	}
	return made
}

// TestRanges: each network gets the next range that is not in use anywhere.
func TestRanges(t *testing.T) {
	env, ns := open(t)
	env.Put(state.Put(state.Owner, state.KindNode, "self", state.Node{Name: "node1",
		Advertise: netip.MustParseAddr("10.246.0.1"), LANs: []state.LAN{{Addr: prefix("10.247.3.4/24")}},
		Addrs: []netip.Addr{netip.MustParseAddr("10.248.0.1")}}))
	tunnels := map[uint32]bool{}
	for _, want := range []struct{ name, prefix string }{
		{"a", "10.245.0.0/16"}, {"b", "10.249.0.0/16"}, {"c", "10.250.0.0/16"},
	} {
		n := add(t, ns, spec.Network{Name: want.name})
		if n.Prefix != prefix(want.prefix) || n.Block != 24 || tunnels[n.TunnelID] || n.TunnelID == 0 || n.Source != spec.FromCommand {
			t.Errorf("%+v, want %s and a tunnel of its own", n, want.prefix)
		}
		tunnels[n.TunnelID] = true
		if r := ipam.Resolve(env.Store.Snapshot(), n.Name, env.RingID()); r == nil {
			t.Errorf("%s has no ring", n.Name)
		}
	}
	if n := add(t, ns, spec.Network{Name: "a"}); n.Prefix != prefix("10.245.0.0/16") {
		t.Errorf("added again: %s", n.Prefix)
	}
}

// TestFormerTunnelAddress: encryption can be switched on again at once.
func TestFormerTunnelAddress(t *testing.T) {
	env, ns := open(t)
	env.Put(state.Put(state.Cluster, state.KindEncryption, "cluster", state.Encryption{Range: state.DefaultTunnelRange}),
		state.Put(state.Owner, state.KindNode, "self", state.Node{Name: "node1", Advertise: netip.MustParseAddr("192.0.2.1"),
			Addrs: []netip.Addr{netip.MustParseAddr("240.1.2.3")}}))
	if what := ns.Overlap(env.Store.Snapshot(), state.DefaultTunnelRange); what != "" {
		t.Errorf("the range overlaps %s", what)
	}
}

// TestSmallRange: a network of 256 addresses has a block for each node.
func TestSmallRange(t *testing.T) {
	_, ns := open(t)
	for range 2 { // the second time nothing changes
		if n := add(t, ns, spec.Network{Name: "a", Prefix: prefix("10.60.0.0/24")}); n.Block != 28 {
			t.Errorf("blocks of /%d", n.Block)
		}
	}
}

// TestDualRange: where the cluster has IPv6, a network has it too.
func TestDualRange(t *testing.T) {
	env, ns := open(t)
	env.Config.ServiceRange.Prefix6 = prefix("fd00:10:96::/108")
	if n := add(t, ns, spec.Network{Name: "a"}); n.Prefix6 != prefix("fd00:10:245::/112") {
		t.Errorf("IPv6 range %s", n.Prefix6)
	}
	if n := add(t, ns, spec.Network{Name: "b", Prefix: prefix("172.16.16.0/20")}); n.Prefix6 != prefix("fd00:172:16:16::/116") {
		t.Errorf("IPv6 range %s", n.Prefix6)
	}
}

// Docker and Podman distinguish more names of networks than DNS does. A container must not find the db of another network.
func TestNamesBelongToNetworks(t *testing.T) {
	_, ns := open(t)
	for _, want := range []struct{ name, namespace string }{{"shop_default", "shop-default"}, {"shop-default", "shop-default-2"},
		{"Shop_default", "shop-default-3"}, {"shop-default", "shop-default-2"}} {
		n := add(t, ns, spec.Network{Name: want.name, Namespace: "shop-default", Source: spec.FromDocker})
		if n.Namespace != want.namespace {
			t.Errorf("names on %s are in the namespace %s, want %s", n.Name, n.Namespace, want.namespace)
		}
	}
	if n := add(t, ns, spec.Network{Name: "other", Namespace: "shop-default"}); n.Namespace != "shop-default" {
		t.Errorf("namespace %s, want the one that was asked for", n.Namespace)
	}
}

func TestNarrowerRange(t *testing.T) {
	_, ns := open(t)
	n := spec.Network{Name: "apps", Prefix: prefix("10.60.0.0/16"), Uplinks: []string{"eth1"},
		First: netip.MustParseAddr("10.60.1.0"), Last: netip.MustParseAddr("10.60.9.255")}
	add(t, ns, n)
	n.Last = netip.MustParseAddr("10.60.8.255")
	for nic, want := range map[string]string{"eth1": "widen the range 10.60.1.0-10.60.9.255", "eth2": "network rm apps"} {
		n.Uplinks = []string{nic}
		if _, err := ns.Add(t.Context(), n); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("uplink %s: %v, want %q", nic, err, want)
		}
	}
}

func TestAddRefuses(t *testing.T) {
	env, ns := open(t)
	env.Other("node2")
	add(t, ns, spec.Network{Name: "apps", Prefix: prefix("10.60.0.0/16"), Internal: true})
	for what, tt := range map[string]struct {
		n    spec.Network
		code string
		want string
	}{
		"other settings":        {spec.Network{Name: "apps"}, api.CodeExists, "network apps exists with other settings (internal: none instead of yes)"},
		"another range":         {spec.Network{Name: "apps", Prefix: prefix("10.61.0.0/16"), Internal: true}, api.CodeExists, "range 10.61.0.0/16 instead of 10.60.0.0/16"},
		"a name in a Nodefile":  {spec.Network{Name: "pods"}, api.CodeExists, "network pods is declared in the Nodefile of node1"},
		"range of a network":    {spec.Network{Name: "b", Prefix: prefix("10.60.7.0/24")}, api.CodeExists, "10.60.7.0/24 overlaps 10.60.0.0/16, network apps"},
		"range of the services": {spec.Network{Name: "b", Prefix: prefix("10.96.0.0/24")}, api.CodeExists, "the range of the services"},
		"address of a node":     {spec.Network{Name: "b", Prefix: prefix("192.0.2.0/24")}, api.CodeExists, "192.0.2.9/32, an address of node2"},
		"bridge":                {spec.Network{Name: "b", Bridge: "nn-pods"}, api.CodeExists, "bridge nn-pods is that of network pods"},
		"tunnel":                {spec.Network{Name: "b", TunnelID: 1}, api.CodeExists, "vni 1 is that of network pods"},
		"pin":                   {spec.Network{Name: "b", Pin: prefix("10.70.1.0/24")}, api.CodeInvalid, "pin is about one node"},
		"name":                  {spec.Network{Name: "a/b"}, api.CodeInvalid, "not a network name"},
		"ring of the services":  {spec.Network{Name: "services"}, api.CodeInvalid, "choose another"},
		"unknown source":        {spec.Network{Name: "b", Source: "nodefile"}, api.CodeInvalid, "source"},
	} {
		_, err := ns.Add(t.Context(), tt.n)
		if fake.Code(err) != tt.code || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", what, err, tt.want)
		}
	}
	if got := len(env.View().Networks); got != 2 {
		t.Errorf("%d networks, want pods and apps", got)
	}
}

// Docker Swarm has 10.0.0.0/24 for its routing mesh, and the next subnets for its overlay networks.
func TestRangesAvoidSwarm(t *testing.T) {
	_, ns := open(t)
	var taken []netip.Prefix
	for range 70 {
		p := ns.Free(taken...)
		if !p.IsValid() || p.Overlaps(prefix("10.0.0.0/10")) {
			t.Fatalf("network %d gets %s", len(taken)+1, p)
		}
		taken = append(taken, p)
	}
}

// TestRemove: a network with workloads stays, and one without leaves nothing on the node.
func TestRemove(t *testing.T) {
	env, ns := open(t)
	n := add(t, ns, spec.Network{Name: "apps", DHCP: true, Reserved: []spec.Reservation{{Addr: netip.MustParseAddr("10.245.0.9"), Name: "printer"}}})
	block := state.Block{Network: "apps", Prefix: prefix("10.245.0.0/24")}
	env.Put(state.Put(state.Owner, state.KindBlock, "apps/10.245.0.0/24", block),
		state.Put(state.Owner, state.KindEndpoint, "e", state.Endpoint{ID: "e", Network: "apps", Namespace: "x", Name: "db",
			Addrs: []netip.Addr{netip.MustParseAddr("10.245.0.2")}, Kind: state.EndpointCNI}))
	if err := ns.Remove(t.Context(), "apps"); fake.Code(err) != api.CodeExists || !strings.Contains(err.Error(), "db.x on node1") {
		t.Errorf("removed with a workload: %v", err)
	}
	env.Put(state.Del(state.Owner, state.KindEndpoint, "e"))
	if err := ns.Remove(t.Context(), "apps"); err != nil {
		t.Fatal(err)
	}
	sn := env.Store.Snapshot()
	if _, ok := ns.Network(sn, n.Name); ok {
		t.Error("the node still has the network")
	}
	for b := range state.Of[state.Block](sn, env.Self) {
		t.Errorf("open block %s", b.Prefix)
	}
	for _, r := range state.All[spec.Reservation](sn) {
		t.Errorf("reservation %s", r.Addr)
	}
	for name, code := range map[string]string{"apps": api.CodeNotFound, "pods": api.CodeReadOnly} {
		if err := ns.Remove(t.Context(), name); fake.Code(err) != code {
			t.Errorf("remove %s: %v, want %s", name, err, code)
		}
	}
	if n := add(t, ns, spec.Network{Name: "apps", Prefix: prefix("10.9.0.0/16")}); n.Prefix != prefix("10.9.0.0/16") {
		t.Errorf("added again with another range: %s", n.Prefix)
	}
}

// TestCopies: what other nodes made is on this one, unless its Nodefile is in the way, and
// what they removed is gone, unless a workload started on it here.
func TestCopies(t *testing.T) {
	env, ns := open(t)
	shared := func(name, in string) state.Op {
		n := spec.Network{Name: name, Prefix: prefix(in), Source: spec.FromDocker}
		n.Complete()
		return state.Put(state.Cluster, state.KindClusterNetwork, name, state.ClusterNetwork(n))
	}
	sync := func() {
		t.Helper()
		nodefile := map[string]any{}
		for _, n := range env.Config.Networks {
			n.Source = spec.FromNodefile
			nodefile[n.Name] = n
		}
		env.Put(ns.Copies(env.Store.Snapshot(), nodefile)...)
	}
	names := func() (got string) {
		for _, n := range env.View().Networks {
			got += n.Name + " " + n.Source + ", "
		}
		return got
	}
	want := func(want string) {
		t.Helper()
		if got := names(); got != want {
			t.Errorf("networks %q, want %q", got, want)
		}
	}
	env.Put(shared("apps", "10.60.0.0/16"), shared("pods", "10.61.0.0/16"), shared("overlap", "10.244.7.0/24"))
	sync()
	want("apps docker, pods nodefile, ")
	var conflicts []string
	for _, c := range env.View().Conflicts {
		conflicts = append(conflicts, c.What+": "+c.Detail)
	}
	if got := strings.Join(conflicts, "\n"); len(conflicts) != 2 ||
		!strings.Contains(got, "network overlap: range 10.244.7.0/24 overlaps 10.244.0.0/16 of network pods") ||
		!strings.Contains(got, "network pods: prefix 10.244.0.0/16 here, 10.61.0.0/16 there") {
		t.Errorf("conflicts:\n%s", got)
	}

	e := state.Endpoint{ID: "e", Network: "apps", Namespace: "x", Kind: state.EndpointCNI, Addrs: []netip.Addr{netip.MustParseAddr("10.60.0.2")}}
	env.Put(state.Put(state.Owner, state.KindEndpoint, "e", e), state.Del(state.Cluster, state.KindClusterNetwork, "apps"))
	sync()
	want("apps docker, pods nodefile, ")
	if _, ok := state.Lookup[state.ClusterNetwork](env.Store.Snapshot(), state.ID{Class: state.Cluster, Kind: state.KindClusterNetwork, Key: "apps"}); !ok {
		t.Error("a network with a workload was not put back")
	}
	env.Put(state.Del(state.Owner, state.KindEndpoint, "e"), state.Del(state.Cluster, state.KindClusterNetwork, "apps"))
	sync()
	want("pods nodefile, ")
}

// TestFounder: without the node that makes rings there is no new network.
func TestFounder(t *testing.T) {
	env, ns := open(t)
	heir := env.Other("node2")
	sn := env.Store.Snapshot()
	for _, rec := range ipam.RingRecords(sn, "(rings)", env.RingID()) {
		r := *rec.Val().(*state.Range)
		r.Owner = heir
		op := state.Put(state.Ring, state.KindRing, ipam.RangeKey(r), r)
		op.Gen = rec.Version.Gen + 1
		env.Put(op)
	}
	_, err := ns.Add(t.Context(), spec.Network{Name: "apps"})
	if fake.Code(err) != api.CodeNotReady || !strings.Contains(err.Error(), "only node node2 can create networks") {
		t.Errorf("%v", err)
	}
}

// Plain routes cannot carry IPv6 over an IPv4 underlay.
func TestRoutesNetworkGetsNoIPv6(t *testing.T) {
	_, ns := open(t)
	add(t, ns, spec.Network{Name: "dual", Prefix: prefix("10.50.0.0/16"), Prefix6: prefix("fd00:50::/112")})
	for overlay, want := range map[string]bool{spec.OverlayRoutes: false, spec.OverlayVXLAN: true} {
		if n := add(t, ns, spec.Network{Name: overlay, Overlay: overlay}); n.Prefix6.IsValid() != want {
			t.Errorf("overlay %s: IPv6 range %s", overlay, n.Prefix6)
		}
	}
}
