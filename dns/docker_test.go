package dns

import (
	"fmt"
	"net/netip"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Docker's containers get the servers that follow the node in daemon.json. No cache mixes their answers with those of
// other clients, and an internal network gets neither.
func TestServersOfDocker(t *testing.T) {
	const ofHost, ofDocker = "192.0.2.1", "192.0.2.2"
	says := func(a string) netip.AddrPort {
		return plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
			return r.Question[0].Qtype != wire.TypeA || plugintest.Says("A "+a)(r, tcp)
		}).Addr
	}
	var endpoints []*state.EndpointView
	on := func(network, kind string, owner state.NodeID, a string) {
		e := &state.Endpoint{ID: a, Network: network, Namespace: "default", Kind: kind, Addrs: []netip.Addr{addr(a)}}
		endpoints = append(endpoints, &state.EndpointView{Endpoint: e, Owner: owner, Serving: true})
	}
	on("pods", state.EndpointDocker, "n1", "10.244.0.2")
	on("pods", state.EndpointPodman, "n1", "10.244.0.3")
	on("pods", state.EndpointDocker, "n2", "10.244.1.2")
	on("back", state.EndpointDocker, "n1", "10.245.0.2")
	view := state.NewView(state.View{Rev: 1, Self: "n1", Networks: []state.NetworkView{
		{Network: spec.Network{Name: "back", Prefix: netip.MustParsePrefix("10.245.0.0/16"), Internal: true}},
		{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16")}},
	}}, endpoints, nil)
	links := &access.Tracker{Read: func() ([]access.Address, error) {
		return []access.Address{
			{Interface: "br-lan", Prefix: netip.MustParsePrefix("192.168.1.11/24")},
			{Interface: "docker0", Prefix: netip.MustParsePrefix("172.17.0.1/16")},
			{Interface: "shop0", Prefix: netip.MustParsePrefix("172.18.0.1/16")},
			{Interface: "docker_gwbridge", Prefix: netip.MustParsePrefix("172.19.0.1/16")},
		}, nil
	}}
	configured := []netip.AddrPort{netip.MustParseAddrPort("10.96.0.10:53"), says(ofDocker)}
	block := fmt.Sprintf(". {\n cache 30\n cluster cluster.local\n forward . /etc/resolv.conf %s {\n policy sequential\n}\n}\n",
		says(ofHost))
	s := running(t, Options{Servers: servers(t, block), Resolver: addr("10.96.0.10"), ResolvConf: "testdata/none",
		DockerBridge: func(link string) bool { return link != "br-lan" },
		Trust:        links, DockerDNS: func() []netip.AddrPort { return configured }}, view)

	for range 2 { // the second time with what caches have learnt
		for _, tt := range []struct{ who, from, want string }{
			{"the default bridge", "172.17.0.2", ofDocker},
			{"the LAN", "192.168.1.77", ofHost},
			{"a user-defined bridge", "172.18.0.2", ofDocker},
			{"a task of Swarm", "172.19.0.2", ofDocker},
			{"Docker on a network of the cluster", "10.244.0.2", ofDocker},
			{"Podman", "10.244.0.3", ofHost},
			{"another node's Docker", "10.244.1.2", ofHost},
			{"an internal network", "10.245.0.2", ""},
		} {
			names := []string{"www.example.org"}
			if netip.MustParsePrefix("10.0.0.0/8").Contains(addr(tt.from)) {
				names = append(names, "www.example.org.default.svc.cluster.local")
			}
			for _, name := range names {
				if got := addressesOf(askFrom(t, s, tt.from, name, "A")); got != tt.want {
					t.Errorf("%s, %s: %q, want %q", tt.who, name, got, tt.want)
				}
			}
		}
	}
}

func TestServersOfDockerOutlastTheUndoneSetup(t *testing.T) {
	node, office := netip.MustParseAddrPort("10.96.0.10:53"), netip.MustParseAddrPort("192.0.2.53:53")
	var configured []netip.AddrPort
	docker := hostDocker{&Server{opt: Options{Resolver: node.Addr(), DockerDNS: func() []netip.AddrPort { return configured }}}}
	var got [][]netip.AddrPort
	for _, configured = range [][]netip.AddrPort{{office}, {node, office}, {office}} {
		got = append(got, docker.Servers())
	}
	if want := "[[] [192.0.2.53:53] [192.0.2.53:53]]"; fmt.Sprint(got) != want {
		t.Errorf("before, with and after the setup: %v, want %s", got, want)
	}
}
