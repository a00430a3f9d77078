package dns

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

func tasksView() *state.View {
	var endpoints []*state.EndpointView
	on := func(id, namespace string, owner state.NodeID, a string, names ...string) {
		e := &state.Endpoint{ID: id, Network: namespace, Namespace: namespace, Addrs: []netip.Addr{addr(a)},
			Kind: state.EndpointDocker, Container: &state.Container{Names: names}}
		endpoints = append(endpoints, &state.EndpointView{Endpoint: e, Owner: owner, Serving: owner != "dead"})
	}
	on("client/0", "shop", "n1", "10.1.0.9")
	on("both/0", "apps", "n1", "10.2.0.9")
	on("both/1", "shop", "n1", "10.1.0.8")
	on("other/0", "apps", "n1", "10.2.0.8")
	on("starting/0", "shop", "n2", "10.1.1.3")
	on("lost/0", "shop", "dead", "10.1.2.2")
	on("w1/0", "shop", "n1", "10.1.0.4", "worker")
	on("w2/0", "shop", "n2", "10.1.1.4", "worker")
	on("alias/0", "shop", "n1", "10.1.0.5", "tasks.aliased")
	on("tasks/0", "apps", "n1", "10.2.0.5", "tasks")
	members := []state.BackendOf{
		{Addr: addr("10.1.0.2"), Ready: true}, {Addr: addr("10.1.0.2"), Ready: true}, {Addr: addr("10.1.1.2"), Ready: true},
		{Addr: addr("10.1.1.3"), Node: "n2", Endpoint: "starting/0"},
		{Addr: addr("10.1.2.2"), Node: "dead", Endpoint: "lost/0"},
		{Addr: addr("2001:db8::2"), Ready: true},
	}
	service := func(name string, backends ...state.BackendOf) *state.ServiceView {
		return &state.ServiceView{Service: spec.Service{Namespace: "shop", Name: name}, VIP: addr("10.96.0.20"),
			Backends: backends}
	}
	headless := service("kv", members...)
	headless.Headless = true
	return state.NewView(state.View{
		Rev: 1, Self: "n1",
		Nodes:    []state.NodeView{{ID: "dead", Verdict: state.Verdict{Standing: state.Withdrawn}}, {ID: "n1"}, {ID: "n2"}},
		Networks: []state.NetworkView{{Network: spec.Network{Name: "shop", Overlay: spec.OverlayVXLAN}}},
		Names:    []spec.Name{{Name: "tasks.static", Type: "A", Target: "192.0.2.7"}},
	}, endpoints, []*state.ServiceView{
		service("aliased", members...), service("api", members...), service("apps", members...), service("empty"), headless,
		service("named", members[0], state.BackendOf{Addr: addr("10.1.0.6"), Hostname: "tasks", Ready: true}),
		service("org", members...), service("static", members...),
	})
}

func TestTasks(t *testing.T) {
	const shop, both, apps, all = "10.1.0.9", "10.2.0.9", "10.2.0.8", "10.1.0.2 10.1.1.2 10.1.1.3"
	block := strings.Replace(searchBlock, "fallthrough", "192.0.2.84 tasks.org\nfallthrough", 1)
	s := running(t, Options{Servers: servers(t, block)}, tasksView())
	for _, tt := range []struct{ what, from, name, qtype, want string }{
		{"headless", shop, "tasks.kv", "A", all},
		{"with a VIP", shop, "tasks.api", "A", all},
		{"IPv6", shop, "tasks.api", "AAAA", "2001:db8::2"},
		{"the full name", shop, "tasks.api.shop.svc.cluster.local", "A", all},
		{"the VIP stays", shop, "api", "A", "10.96.0.20"},
		{"a second network", both, "tasks.api", "A", all},
		{"another namespace", apps, "tasks.api.shop", "A", all},
		{"not by the short name there", apps, "tasks.api", "A", ""},
		{"containers without a service", shop, "tasks.worker", "A", "10.1.0.4 10.1.1.4"},
		{"no member", shop, "tasks.empty", "A", ""},
		{"no service", shop, "tasks.nothing", "A", ""},
		{"a backend wins", shop, "tasks.named", "A", "10.1.0.6"},
		{"an alias wins", shop, "tasks.aliased", "A", "10.1.0.5"},
		{"a workload of another namespace wins", shop, "tasks.apps", "A", "10.2.0.5"},
		{"a static name wins", shop, "tasks.static", "A", "192.0.2.7"},
		{"also over a search path", shop, "tasks.static.shop.svc.cluster.local", "A", ""},
		{"a public name wins", shop, "tasks.org", "A", "192.0.2.84"},
	} {
		for range 2 { // the second time with what caches have learnt
			got := strings.Fields(addressesOf(askFrom(t, s, tt.from, tt.name, tt.qtype)))
			if slices.Sort(got); strings.Join(got, " ") != tt.want {
				t.Errorf("%s: %s is %q, want %q", tt.what, tt.name, got, tt.want)
			}
		}
	}
}
