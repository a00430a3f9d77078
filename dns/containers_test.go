package dns

import (
	"fmt"
	"net"
	"net/netip"
	"testing"

	"nodenet/internal/state"
)

// containerView has the networks back and front in one namespace, and shop and apps with their own.
func containerView() *state.View {
	var all []*state.EndpointView
	on := func(id, network, namespace, a, name string, written ...string) *state.Endpoint {
		e := &state.Endpoint{ID: id, Network: network, Namespace: namespace, Name: name, IfName: "eth0", Ready: true,
			Addrs: []netip.Addr{addr(a)}, Kind: state.EndpointDocker, Container: &state.Container{Names: written}}
		all = append(all, &state.EndpointView{Endpoint: e, Owner: "n1", Serving: true})
		return e
	}
	on("a/0", "shop", "shop", "10.1.0.2", "my-db", "My_DB", "dbhost", "xmpp.meet.test", "www.example.org", "wpad.example.org")
	on("b/0", "shop", "shop", "10.1.0.3", "web", "web")
	on("c/0", "apps", "apps", "10.2.0.2", "both", "both")
	on("c/1", "shop", "shop", "10.1.0.4", "both", "both")
	on("d/0", "apps", "apps", "10.2.0.3", "db", "db")
	on("e/0", "back", "default", "10.3.0.2", "api", "api")
	second := on("e/1", "front", "default", "10.4.0.2", "api", "api", "pub_api")
	second.Secondary, second.IfName, second.Aliases = true, "eth1", []string{"pub-api"}
	on("f/0", "back", "default", "10.3.0.3", "worker", "worker")
	on("g/0", "front", "default", "10.4.0.3", "proxy", "proxy")
	return state.NewView(state.View{Rev: 1, Self: "n1"}, all, nil)
}

func TestNamesOfContainers(t *testing.T) {
	const shop, apps, both, back, front = "10.1.0.3", "10.2.0.3", "10.2.0.2", "10.3.0.3", "10.4.0.3"
	s := running(t, Options{Servers: servers(t, searchBlock)}, containerView())
	for _, tt := range []struct{ from, question, want string }{
		{shop, "my_db", "10.1.0.2"},
		{shop, "my-db", "10.1.0.2"},
		{shop, "dbhost", "10.1.0.2"},
		{shop, "xmpp.meet.test", "10.1.0.2"},
		{shop, "xmpp.meet.test.shop.svc.cluster.local", "10.1.0.2"},
		{shop, "meet.test", ""},
		{shop, "wpad.example.org", ""},
		{shop, "www.example.org", "10.1.0.2"},
		{apps, "www.example.org", "192.0.2.80"},
		{apps, "my_db.shop", "10.1.0.2"},
		{apps, "my_db", ""},
		{both, "my_db", "10.1.0.2"},
		{both, "xmpp.meet.test", "10.1.0.2"},
		{both, "db", "10.2.0.3"},
		{back, "api", "10.3.0.2"},
		{front, "api", "10.4.0.2"},
		{front, "api.default.svc.cluster.local", "10.4.0.2"},
		{front, "pub_api", "10.4.0.2"},
		{back, "api-eth1", "10.4.0.2"},
	} {
		for range 2 { // the second time with what caches have learnt
			if got := addressesOf(askFrom(t, s, tt.from, tt.question, "A")); got != tt.want {
				t.Errorf("%s from %s: %q, want %q", tt.question, tt.from, got, tt.want)
			}
		}
	}
}

func TestNamesWithoutUpstream(t *testing.T) {
	for _, upstream := range []string{"silent", "closed"} {
		t.Run(upstream, func(t *testing.T) {
			c, err := net.ListenPacket("udp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			block := fmt.Sprintf(". {\n cache 30\n cluster cluster.local\n forward . %s\n}\n", c.LocalAddr())
			if upstream == "closed" {
				c.Close()
			}
			s := running(t, Options{Servers: servers(t, block)}, containerView())
			for range 2 {
				if got := brief(askFrom(t, s, "10.1.0.3", "db.apps", "A")); got != "→ db.apps.svc.cluster.local. 10.2.0.3" {
					t.Errorf("db.apps: %s", got)
				}
			}
		})
	}
}
