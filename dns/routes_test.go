package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Clients of routesView.
const (
	phone     = "192.168.1.77"
	container = "10.244.1.5"
)

// routesView has a node at home, one on a VPS, and private routes.
func routesView(edit func(*state.View)) *state.View {
	prefix := netip.MustParsePrefix
	v := state.View{Rev: 1, Self: "n1", DeviceRange: prefix("10.95.0.0/16"),
		Trust: state.Trust{Closed: true, Chosen: true, Rules: []state.TrustRule{{Prefix: prefix("10.20.0.0/16")}}},
		Nodes: []state.NodeView{
			{ID: "n1", Node: state.Node{Name: "home", Advertise: addr("192.168.1.11")}, Self: true},
			{ID: "n2", Node: state.Node{Name: "vps", Advertise: addr("203.0.113.7")},
				WireGuard: &state.WireGuard{Names: []string{"vps.example.com:7947"}}},
		},
		Networks: []state.NetworkView{
			{Network: spec.Network{Name: "back", Prefix: prefix("10.245.0.0/16"), Internal: true}},
			{Network: spec.Network{Name: "guests", Prefix: prefix("192.168.2.0/24"), Overlay: spec.OverlayLAN, Guest: true}},
			{Network: spec.Network{Name: "pods", Prefix: prefix("10.244.0.0/16")},
				Own: []netip.Prefix{prefix("10.244.0.0/24"), prefix("10.244.1.0/24")}},
		},
		LeaseZones: []state.LeaseZone{{Network: "home", Namespace: "home", Domain: "home.arpa", OnLink: true,
			Prefix: prefix("192.168.1.0/24")}},
		Names: []spec.Name{{Name: "static.example.com", Type: "A", Target: "198.51.100.9"}},
		Ingress: []*spec.IngressRoute{
			{Host: "open.example.com"}, {Host: "films.home.arpa"}, {Host: "*.default.svc.cluster.local"},
			{Host: "pc.home.arpa", Clients: []netip.Prefix{prefix("192.168.1.50/32")}},
		},
	}
	for _, host := range []string{"photos", "split", "static", "vps", "*", "wiki.corp", "new.corp"} {
		v.Ingress = append(v.Ingress, &spec.IngressRoute{Host: host + ".example.com", Private: true})
	}
	edit(&v)
	return state.NewView(v, []*state.EndpointView{{Owner: "n1", Serving: true, Endpoint: &state.Endpoint{
		ID: "a", Network: "pods", Namespace: "default", Addrs: []netip.Addr{addr(container)}}}}, nil)
}

// routesServer serves a view. It has an ingress while hasIngress is set.
func routesServer(t *testing.T, v *state.View) (_ *Server, hasIngress *atomic.Bool) {
	public := upstreamWith(t, "photos.example.com. A 198.51.100.1", "photos.example.com. AAAA 2001:db8::1",
		"photos.example.com. HTTPS 1 . ipv4hint=198.51.100.1", "photos.example.com. MX 1 mail.example.com.",
		"split.example.com. A 192.168.1.99", "www.example.com. A 198.51.100.2", "six.example.com. AAAA 2001:db8::6",
		"covered.example.com. A 203.0.113.7", "vps.example.com. A 203.0.113.7", "open.example.com. A 203.0.113.7")
	corp := upstreamWith(t, "wiki.corp.example.com. A 198.51.100.3")
	host := &access.Tracker{Read: func() (list []access.Address, _ error) {
		for _, a := range [][2]string{{"eth0", "192.168.1.11/24"}, {"eth0", "fd00:1::11/64"}, {"eth1", "192.168.2.11/24"},
			{"eth2", "192.168.3.11/24"}, {"eth3", "fd00:3::11/64"}, {"docker0", "172.17.0.1/16"}} {
			list = append(list, access.Address{Interface: a[0], Prefix: netip.MustParsePrefix(a[1])})
		}
		return list, nil
	}}
	hasIngress = new(atomic.Bool)
	hasIngress.Store(true)
	block := fmt.Sprintf(`. {
		cluster cluster.local
		acl {
			allow net 198.51.100.0/24
		}
		cache 30
		forward corp.example.com %s
		forward . %s
	}`, corp.Addr, public.Addr)
	o := Options{Servers: servers(t, block), Trust: host, Ingress: hasIngress.Load}
	s := running(t, o, v)
	s.routePatience = time.Minute // the machine may be busy
	return s, hasIngress
}

// resolved returns the data of the records that a client gets for "NAME TYPE", or else the response code.
func resolved(t *testing.T, s *Server, from, query string) string {
	t.Helper()
	name, qtype, _ := strings.Cut(query, " ")
	m := new(wire.Msg).SetQuestion(name+".", wire.StringToType[qtype])
	r, err := s.Query(t.Context(), m, netip.AddrPortFrom(addr(from), 40000), false, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Answer) == 0 {
		return wire.RcodeToString[r.Rcode]
	}
	last := r.Answer[len(r.Answer)-1]
	return strings.TrimPrefix(last.String(), last.Header().String())
}

// TestPrivateRoutesResolve runs twice, so that no client gets what the cache has kept for another one.
func TestPrivateRoutesResolve(t *testing.T) {
	s, _ := routesServer(t, routesView(func(*state.View) {}))
	for range 2 {
		for _, tc := range []struct{ what, from, query, want string }{
			{"a LAN client", phone, "films.home.arpa A", "192.168.1.11"},
			{"by its search domain", phone, "films A", "192.168.1.11"},
			{"by IPv6", "fd00:1::77", "films.home.arpa A", "192.168.1.11"},
			{"another LAN", "192.168.3.77", "films.home.arpa A", "192.168.3.11"},
			{"a LAN without IPv4", "fd00:3::77", "films.home.arpa AAAA", "fd00:3::11"},
			{"behind a router", "10.20.0.7", "films.home.arpa A", "192.168.1.11"},
			{"a workload", container, "films.home.arpa A", "10.244.1.1"},
			{"by its search path", container, "films.home.arpa.default.svc.cluster.local A", "10.244.1.1"},
			{"on Docker's bridge", "172.17.0.2", "films.home.arpa A", "172.17.0.1"},
			{"the host", "127.0.0.1", "films.home.arpa A", "192.168.1.11"},

			{"an internal network", "10.245.0.5", "films.home.arpa A", "NXDOMAIN"},
			{"a guest", "192.168.2.77", "films.home.arpa A", "NXDOMAIN"},
			{"a guest, public name", "192.168.2.77", "photos.example.com A", "198.51.100.1"},
			{"admitted to DNS alone", "198.51.100.77", "films.home.arpa A", "NXDOMAIN"},
			{"a device without the grant", "10.95.0.7", "films.home.arpa A", "NXDOMAIN"},
			{"untrusted", "192.0.2.1", "films.home.arpa A", "REFUSED"},
			{"not the route's client", phone, "pc.home.arpa A", "NXDOMAIN"},
			{"the route's client", "192.168.1.50", "pc.home.arpa A", "192.168.1.11"},

			{"a public address", phone, "photos.example.com A", "192.168.1.11"},
			{"its IPv6 address", phone, "photos.example.com AAAA", "NOERROR"},
			{"its address hints", phone, "photos.example.com HTTPS", "NOERROR"},
			{"its mail", phone, "photos.example.com MX", "1 mail.example.com."},
			{"the name exists", phone, "films.home.arpa TXT", "NOERROR"},
			{"split DNS upstream", phone, "split.example.com A", "192.168.1.99"},
			{"a static name", phone, "static.example.com A", "198.51.100.9"},
			{"a forwarded zone", phone, "wiki.corp.example.com A", "198.51.100.3"},
			{"missing in that zone", phone, "new.corp.example.com A", "192.168.1.11"},
			{"a node's endpoint", phone, "vps.example.com A", "203.0.113.7"},
			{"a public route", phone, "open.example.com A", "203.0.113.7"},

			{"wildcard: unknown", phone, "any.example.com A", "192.168.1.11"},
			{"wildcard: at the VPS", phone, "covered.example.com A", "192.168.1.11"},
			{"wildcard: hosted elsewhere", phone, "www.example.com A", "198.51.100.2"},
			{"wildcard: elsewhere by IPv6", phone, "six.example.com A", "NOERROR"},
			{"wildcard: two labels", phone, "a.b.example.com A", "NXDOMAIN"},
			{"wildcard: a missing service", container, "web.default.svc.cluster.local A", "NXDOMAIN"},
		} {
			if got := resolved(t, s, tc.from, tc.query); got != tc.want {
				t.Errorf("%s: %s from %s is %s, want %s", tc.what, tc.query, tc.from, got, tc.want)
			}
		}
	}
}

// TestRouteNamesFollow: the address is that of an ingress that serves, and ends with the route.
func TestRouteNamesFollow(t *testing.T) {
	s, hasIngress := routesServer(t, routesView(func(*state.View) {}))
	rev := uint64(1)
	want := func(what, forPhone, forContainer string, edit func(*state.View)) {
		t.Helper()
		rev++
		setView(s, routesView(func(v *state.View) { v.Rev = rev; edit(v) }))
		if err := s.Wait(t.Context(), rev); err != nil {
			t.Fatal(err)
		}
		a, b := resolved(t, s, phone, "films.home.arpa A"), resolved(t, s, container, "films.home.arpa A")
		if a != forPhone || b != forContainer {
			t.Errorf("%s: %s and %s, want %s and %s", what, a, b, forPhone, forContainer)
		}
	}
	floating := func(down bool) func(*state.View) {
		return func(v *state.View) {
			v.Nodes[1].Web = &state.WebEntry{Down: down, Addrs: []state.WebAddress{{Addr: addr("203.0.113.200")},
				{Addr: addr("192.168.1.200")}}}
		}
	}
	want("a floating IP", "192.168.1.200", "10.244.1.1", floating(false))
	want("nobody serves it", "192.168.1.11", "10.244.1.1", floating(true))
	want("an open cluster", "NXDOMAIN", "NXDOMAIN", func(v *state.View) { v.Trust.Closed = false })
	want("no routes", "NXDOMAIN", "NXDOMAIN", func(v *state.View) { v.Ingress = nil })
	hasIngress.Store(false)
	want("no ingress", "NXDOMAIN", "NXDOMAIN", func(*state.View) {})
	want("only another node's", "192.168.1.200", "192.168.1.200", floating(false))
}

// TestWebUINameFollows: it resolves to a node that serves the page, while this node's ingress lacks a port.
func TestWebUINameFollows(t *testing.T) {
	s, hasIngress := routesServer(t, routesView(func(*state.View) {}))
	hasIngress.Store(false)
	const served, unserved, unknown = state.WebUIServed, state.WebUIUnserved, state.WebUIUnknown
	for i, tc := range []struct {
		what             string
		self, vps, other state.WebUIService
		otherState       state.Liveness
		from, want       string
	}{
		{"only HTTPS", state.WebUIHTTPSOnly, served, served, state.Alive, phone, "192.168.1.11"},
		{"no HTTPS", unserved, served, served, state.Alive, phone, "192.168.1.12"},
		{"by IPv6", unserved, served, served, state.Alive, "fd00:1::77", "192.168.1.12"},
		{"another LAN", unserved, served, served, state.Alive, "192.168.3.77", "192.168.3.12"},
		{"a workload", unserved, served, served, state.Alive, container, "192.168.1.12"},
		{"an earlier release", unserved, unserved, unknown, state.Alive, phone, "192.168.1.12"},
		{"none on the LAN", unserved, served, unserved, state.Alive, phone, "203.0.113.7"},
		{"a dead node", unserved, unserved, served, state.Dead, phone, "NXDOMAIN"},
		{"a guest", unserved, served, served, state.Alive, "192.168.2.77", "NXDOMAIN"},
	} {
		rev := uint64(i + 2)
		setView(s, routesView(func(v *state.View) {
			v.Rev = rev
			v.Ingress = append(v.Ingress, &spec.IngressRoute{Host: "nodenet.home.arpa", Source: spec.FromWebUI, Private: true})
			v.Nodes[0].WebUI = tc.self
			v.Nodes[1].WebUI = tc.vps
			v.Nodes[1].State = state.Alive
			v.Nodes = append(v.Nodes, state.NodeView{ID: "n3", State: tc.otherState,
				Node: state.Node{Name: "other", Advertise: addr("192.168.1.12"), WebUI: tc.other,
					LANs: []state.LAN{{Addr: netip.MustParsePrefix("192.168.3.12/24")}}}})
		}))
		if err := s.Wait(t.Context(), rev); err != nil {
			t.Fatal(err)
		}
		if got := resolved(t, s, tc.from, "nodenet.home.arpa A"); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.what, got, tc.want)
		}
		if got := resolved(t, s, tc.from, "films.home.arpa A"); got != "NXDOMAIN" {
			t.Errorf("%s: another route's name is %s", tc.what, got)
		}
	}
}

// TestRouteNamesNeedTheChain: the receive loop neither denies them nor responds from the cache.
func TestRouteNamesNeedTheChain(t *testing.T) {
	public := upstreamWith(t, "photos.example.com. 60 A 198.51.100.1", "open.example.com. 60 A 198.51.100.1")
	block := fmt.Sprintf(". {\n cluster cluster.local\n cache 30\n forward . %s\n}", public.Addr)
	s := running(t, Options{Servers: servers(t, block)}, routesView(func(*state.View) {}))
	for name, packed := range map[string]bool{"photos.example.com": false, "films.home.arpa": false, "open.example.com": true} {
		ask(t, s, name, "A") // fills the cache
		q, err := new(wire.Msg).SetQuestion(name+".", wire.TypeA).Pack()
		if err != nil {
			t.Fatal(err)
		}
		r := &responder{routes: s.routes.Load()}
		r.Now = time.Now()
		r.Client = addr(phone)
		if n := r.respond(s.live.Load().main, q, make([]byte, defaultBufsize)); (n > 0) != packed || r.relay != nil {
			t.Errorf("%s: a response of %d bytes", name, n)
		}
	}
}

// TestRouteNamesInTrace: `dns trace` says why a client does not get the ingress.
func TestRouteNamesInTrace(t *testing.T) {
	s, _ := routesServer(t, routesView(func(*state.View) {}))
	for name, want := range map[string]string{"films.home.arpa.": "answered", "pc.home.arpa.": "does not admit",
		"split.example.com.": "has other addresses"} {
		trace := new(plugin.Trace)
		m := new(wire.Msg).SetQuestion(name, wire.TypeA)
		if _, err := s.Query(t.Context(), m, netip.AddrPortFrom(addr(phone), 1), false, trace); err != nil {
			t.Fatal(err)
		}
		explains := func(st Step) bool { return st.Plugin == "ingress" && strings.Contains(st.Decision, want) }
		if !slices.ContainsFunc(trace.Steps(), explains) {
			t.Errorf("%s: %+v", name, trace.Steps())
		}
	}
}

// TestRouteNamesWithoutInternet: a silent upstream does not take them away.
func TestRouteNamesWithoutInternet(t *testing.T) {
	silent := newUpstream(t, func(*wire.Msg, bool) bool { return false })
	host := &access.Tracker{Read: func() ([]access.Address, error) { return nil, nil }}
	s := running(t, Options{Servers: servers(t, fmt.Sprintf(". {\n forward . %s\n}", silent.Addr)), Trust: host,
		Ingress: func() bool { return true }}, routesView(func(*state.View) {}))
	if got := resolved(t, s, container, "photos.example.com A"); got != "10.244.1.1" {
		t.Errorf("got %s", got)
	}
}
