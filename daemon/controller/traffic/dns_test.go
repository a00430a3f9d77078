package traffic

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestClientNames(t *testing.T) {
	addr := netip.MustParseAddr
	endpoint := func(network, name string, addrs ...netip.Addr) *state.EndpointView {
		return &state.EndpointView{Owner: "2", Lease: network == "lan",
			Endpoint: &state.Endpoint{ID: name, Network: network, Namespace: "apps", Name: name, Addrs: addrs}}
	}
	v := state.NewView(state.View{Self: "1",
		Nodes:    []state.NodeView{{ID: "1", Node: state.Node{Name: "node1", Advertise: addr("10.0.0.1")}}},
		Networks: []state.NetworkView{{Network: spec.Network{Name: "local", Overlay: spec.OverlayNone}}},
		Names: []spec.Name{{Name: "*.lan", Type: "A", Target: "10.0.0.5"}, {Name: "nas.lan", Type: "A", Target: "10.0.0.5"},
			{Name: "dns.lan", Type: "A", Target: "10.0.0.1"}, {Name: "text.lan", Type: "TXT", Target: "10.0.0.9"}},
	}, []*state.EndpointView{
		endpoint("lan", "tv", addr("10.0.0.2")), endpoint("lan", "android-1f", addr("10.0.0.3"), addr("fd00::3")),
		endpoint("pods", "web", addr("10.1.0.2")), endpoint("", "laptop", addr("10.2.0.2")),
		endpoint("local", "elsewhere", addr("10.3.0.2")),
	}, nil)
	nameOf := ClientNames(v, []spec.Reservation{{Addr: addr("10.0.0.2"), MAC: "52:54:00:00:00:02"},
		{Addr: addr("10.0.0.3"), Hostname: "phone"}, {Addr: addr("10.0.0.4"), Name: "printer"}},
		[]netip.AddrPort{netip.MustParseAddrPort("10.96.0.10:53")})
	for a, want := range map[string]string{"::1": "node1", "10.0.0.1": "node1", "10.0.0.2": "tv", "10.0.0.3": "phone",
		"fd00::3": "phone", "10.0.0.4": "printer", "10.0.0.5": "nas.lan", "10.0.0.9": "", "10.1.0.2": "web.apps",
		"10.2.0.2": "laptop.apps", "10.3.0.2": "", "10.96.0.10": "node1"} {
		if got := nameOf(addr(a)); got != want {
			t.Errorf("%s is %q, want %q", a, got, want)
		}
	}
}

func TestSumUpstreams(t *testing.T) {
	type list = []api.DNSUpstreamHealth
	got := sumUpstreams([]api.DNSStats{{Upstreams: list{{Server: "b", RTT: 5}, {Server: "a", RTT: 2}}},
		{Upstreams: list{{Server: "b", Down: []string{"node2"}}}}})
	want := list{{Server: "a", Nodes: 1, RTT: 2}, {Server: "b", Nodes: 2, RTT: 5, Down: []string{"node2"}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestLoggedAs(t *testing.T) {
	env, addr := fake.New(t), netip.MustParseAddr
	n := spec.Network{Name: "home", Prefix: netip.MustParsePrefix("192.168.1.0/24"), DHCP: true, Domain: "lan"}
	n.Complete()
	l := env.Store.Snapshot().NewLease("home", addr("192.168.1.7"))
	l.MAC, l.Hostname = "02:00:00:00:00:0a", "lap"
	env.Put(state.Put(state.Owner, state.KindNetwork, n.Name, n), state.Put(state.Lease, state.KindLease, l.Key(), l))
	nas := spec.Name{Name: "nas.lan", Type: "A", Target: "192.168.1.5"}
	r := spec.Reservation{Network: "home", Addr: addr("192.168.1.8"), MAC: "02:00:00:00:00:08"}
	env.Put(state.Put(state.Cluster, state.KindName, nas.Key(), nas),
		state.Put(state.Cluster, state.KindReservation, r.Key(), r))
	for client, want := range map[string]string{"Lap.lan.": "lap", "02-00-00-00-00-0A": "lap", "gone.lan": "gone",
		"nas": "nas.lan", "nas.lan": "nas.lan", r.MAC: "192.168.1.8", "web.apps": "web.apps", "::1": "::1", "": "",
		"02:00:00:00:00:09": api.CodeNotFound} {
		if got, err := loggedAs(env.Store.Snapshot(), client); got+fake.Code(err) != want {
			t.Errorf("%q: %q, %v; want %q", client, got, err, want)
		}
	}
}
