package ingress

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// TestPrivateRoutes: the client counts, not a proxy in front of it, and no spelling of a path leads around.
func TestPrivateRoutes(t *testing.T) {
	t.Run("trusted_proxy", func(t *testing.T) { privateRoutes(t, netip.MustParsePrefix("127.0.0.0/8")) })
	t.Run("undeclared proxy", func(t *testing.T) { privateRoutes(t) })
}

func privateRoutes(t *testing.T, proxies ...netip.Prefix) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := declared(t, []string{"shop.home.arpa web", "shop.home.arpa/api web", "demo.home.arpa web; public", "*.lan web", "nas web",
		"192.168.1.11 web", "203.0.113.7 web",
		"myhome.arpa web", "example.com web", "example.com/admin web; private", "old.internal; redirect https://example.com"},
		service("web", 80, at))
	v.Trust.Closed = true
	v.Networks = []state.NetworkView{{Network: spec.Network{Name: "back", Prefix: netip.MustParsePrefix("10.245.0.0/16"), Internal: true}}}
	s, srv := front(t, v)
	s.opt.TrustedProxies = proxies
	planner := Planner{Trust: func(v *state.View) *access.Clients {
		return access.Derive(v, access.Host{Node: "self",
			Addrs: []access.Address{{Interface: "eth0", Prefix: netip.MustParsePrefix("192.168.1.11/24")}}})
	}}
	s.table.Store(tableOf(planner.Plan(v)))
	for target, want := range map[string][2]int{ // from the LAN; from the internet or an internal network
		"shop.home.arpa/": {200, 403}, "SHOP.home.arpa./": {200, 403}, "shop.home.arpa/API": {200, 403}, "demo.home.arpa/": {200, 200},
		"192.168.1.11/": {200, 403}, "203.0.113.7/": {200, 200},
		"tv.lan/": {200, 403}, "nas/": {200, 403}, "myhome.arpa/": {200, 200}, "old.internal/": {308, 403},
		"example.com/": {200, 200}, "example.com/admin": {200, 403}, "example.com/Admin": {403, 403},
	} {
		host, path, _ := strings.Cut(target, "/")
		for i, client := range []string{"192.168.1.5", "192.168.1.5, 203.0.113.9", "10.245.0.2"} {
			if got, _, _ := ask(t, srv, "GET", host, "/"+path, nil, "X-Forwarded-For", client); got != want[min(i, 1)] {
				t.Errorf("%s from %s: %d, want %d", target, client, got, want[min(i, 1)])
			}
		}
	}
}

// TestProjectsShareService: each container is PROJECT:ROUTES, and the route is blog.example.com.
func TestProjectsShareService(t *testing.T) {
	for name, tt := range map[string]struct {
		source, containers string
		want               []int
	}{
		"another project's routes":   {spec.FromLabel, "blog:blog.example.com admin:admin.example.com", []int{0}},
		"without Compose":            {spec.FromLabel, "blog:blog.example.com :admin.example.com", []int{0}},
		"the own container is gone":  {spec.FromLabel, "admin:admin.example.com", nil},
		"both declare it":            {spec.FromLabel, "blue:blog.example.com green:new.example.com,Blog.example.com/*", []int{0, 1}},
		"the other declares none":    {spec.FromLabel, "blog:blog.example.com workers:", []int{0, 1}},
		"one project":                {spec.FromLabel, "blog:blog.example.com blog:old.example.com", []int{0, 1}},
		"an operator's route to all": {spec.FromCommand, "blog:blog.example.com admin:admin.example.com", []int{0, 1}},
	} {
		web := service("web", 80)
		var endpoints []*state.EndpointView
		for i, c := range strings.Fields(tt.containers) {
			project, routes, _ := strings.Cut(c, ":")
			endpoints = append(endpoints, &state.EndpointView{Endpoint: &state.Endpoint{ID: c,
				Labels: map[string]string{"com.docker.compose.project": project, state.LabelIngress: routes}}})
			web.Backends = append(web.Backends, state.BackendOf{Endpoint: c, Addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}),
				Targets: []uint16{80}, Ready: true})
		}
		route := &spec.IngressRoute{Host: "blog.example.com", Path: "/", Service: "web.default", Source: tt.source}
		v := state.NewView(state.View{Ingress: []*spec.IngressRoute{route}}, endpoints, []*state.ServiceView{web})
		var got []int
		for _, b := range newTable(v).find(route.Host, "/").backends {
			got = append(got, int(b.addr.Addr().As4()[3]))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: containers %v, want %v", name, got, tt.want)
		}
	}
}
