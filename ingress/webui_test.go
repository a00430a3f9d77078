package ingress

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	phone    = "192.168.1.5"
	outsider = "203.0.113.9"
)

// withWebUI is an ingress at 192.168.1.11 and fd00::11, with floating IPs for DNS on its LAN and on another one.
// The backend of the other routes responds with its cookies.
func withWebUI(t *testing.T, routes ...string) *Server {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "web ", r.Header["Cookie"]) })
	v := *declared(t, routes, service("web", 80, at))
	lan := netip.MustParsePrefix("192.168.1.11/24")
	v.Self, v.Trust.Closed = "self", true
	v.Nodes = []state.NodeView{{ID: "self", Self: true,
		Node:     state.Node{Advertise: lan.Addr(), LANs: []state.LAN{{Addr: lan}, {Addr: netip.MustParsePrefix("fd00::11/64")}}},
		DNSAddrs: []netip.Addr{netip.MustParseAddr("192.168.1.53"), netip.MustParseAddr("192.168.2.53")}}}
	v.Ingress = append(v.Ingress, &spec.IngressRoute{Host: "nodenet.home.arpa", Path: "/", Service: "web-ui.nodenet",
		Source: spec.FromWebUI, Private: true})
	planner := Planner{Trust: func(v *state.View) *access.Clients {
		return access.Derive(v, access.Host{Node: "self",
			Addrs: []access.Address{{Interface: "eth0", Prefix: lan}}})
	}}
	s := New(Options{Settings: Settings{HTTP: 80, HTTPS: 443},
		WebUI: func(w http.ResponseWriter, _ *http.Request, _ netip.Addr) { fmt.Fprint(w, "page") }})
	s.install(tableOf(planner.Plan(state.NewView(v, nil, []*state.ServiceView{service("web", 80, at)}))))
	t.Cleanup(func() { s.table.Load().stopProbes() })
	return s
}

func TestWebUIByAddress(t *testing.T) {
	const none = "404"
	for _, tt := range []struct{ route, client, relayed, url, want string }{
		{client: phone, url: "https://192.168.1.53/", want: "page"},
		{client: phone, url: "https://192.168.1.11:443/api/page", want: "page"},
		{client: phone, url: "https://[FD00:0::11]/", want: "page"},
		{client: phone, url: "http://[fd00::11]/", want: "308 https://[fd00::11]/"},
		{client: phone, url: "https://192.168.2.53/", want: none},
		{client: phone, url: "https://198.51.100.1/", want: none},
		{client: phone, url: "https://192.168.1.53.rebound.example/", want: none},
		{client: outsider, url: "https://192.168.1.11/", want: none},
		{client: outsider, url: "http://192.168.1.11/", want: none},
		{client: phone, relayed: outsider, url: "https://192.168.1.11/", want: none},
		{route: "/ web", client: phone, url: "https://192.168.1.11/", want: "web [a=1; b=2]"},
		{route: "/ web", client: phone, url: "https://nodenet.home.arpa/", want: "page"},
		{route: "/app web", client: phone, url: "https://192.168.1.11/", want: none},
		{route: "192.168.1.11/app web", client: phone, url: "https://192.168.1.11/", want: none},
		{route: "192.168.1.11/app web", client: phone, url: "https://192.168.1.53/", want: "page"},
		{route: `@shops web; match_host ^shop\d$`, client: phone, url: "https://192.168.1.11/", want: "page"},
		{route: `@lan/app web; match_host ^192\.`, client: phone, url: "https://192.168.1.11/", want: none},
	} {
		var routes []string
		if tt.route != "" {
			routes = append(routes, tt.route)
		}
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, tt.url, nil)
		r.RemoteAddr = tt.client + ":1234"
		r.Header.Set("X-Forwarded-For", tt.relayed)
		r.Header.Set("Cookie", "a=1; __Host-nodenet=token; b=2")
		w := httptest.NewRecorder()
		withWebUI(t, routes...).handle(w, r)
		got := w.Body.String()
		if to := w.Header().Get("Location"); to != "" {
			got = fmt.Sprint(w.Code, " ", to)
		} else if w.Code != http.StatusOK {
			got = fmt.Sprint(w.Code)
		}
		if got != tt.want {
			t.Errorf("%+v: %s", tt, got)
		}
	}
	if trace := traced(t, withWebUI(t), "https://192.168.1.53/"); trace.Route != "nodenet.home.arpa" || trace.Problem != "" {
		t.Errorf("trace: %+v", trace)
	}
}

func TestRouteOfWebUICertificate(t *testing.T) {
	const page, none = "nodenet.home.arpa", "none"
	for _, tt := range []struct{ route, client, name, want string }{
		{route: "shop.home.arpa web", client: phone, want: page},
		{route: "shop.home.arpa web", client: phone, name: "192.168.1.53", want: page},
		{route: "shop.home.arpa web", client: phone, name: "other.example", want: none},
		{route: "shop.home.arpa web", client: outsider, want: none},
		{route: "/ web", client: phone, want: "/"},
		{route: "*.home.arpa web", client: phone, name: page, want: page},
		{route: "*.home.arpa web; certificate acme", client: phone, name: page, want: "*.home.arpa"},
		{route: "*.home.arpa web; certificate acme", client: phone, want: page},
	} {
		got, at := none, netip.MustParseAddr("192.168.1.11")
		if r := withWebUI(t, tt.route).table.Load().certified(tt.name, at, netip.MustParseAddr(tt.client)); r != nil {
			got = r.Key()
		}
		if got != tt.want {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}
