package ingress

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// view has routes, written as in a Nodefile, and services.
func view(t testing.TB, routes [][2]string, services ...*state.ServiceView) *state.View {
	t.Helper()
	v := state.View{Self: "self"}
	for _, r := range routes {
		x, err := spec.ParseIngress(r[0], r[1])
		if err != nil {
			t.Fatal(err)
		}
		v.Ingress = append(v.Ingress, &x)
	}
	return state.NewView(v, nil, services)
}

// service has a backend for each address, all ready.
func service(name string, port uint16, backends ...netip.AddrPort) *state.ServiceView {
	s := &state.ServiceView{Service: spec.Service{Name: name, Namespace: "default", Ports: []spec.ServicePort{{Protocol: "tcp", Port: port}}}}
	for _, b := range backends {
		s.Backends = append(s.Backends, state.BackendOf{Addr: b.Addr(), Targets: []uint16{b.Port()}, Ready: true})
	}
	return s
}

func newTable(v *state.View) *table { return tableOf(new(Planner).Plan(v)) }

// TestRouteOfRequest: the most specific host name counts, then the longest path.
func TestRouteOfRequest(t *testing.T) {
	tab := newTable(view(t, [][2]string{
		{"photos.example.com", "photos"}, {"photos.example.com/album", "album"}, {"photos.example.com/album/new$", "new"},
		{"photos.example.com/$", "home"}, {"*.example.com", "any"}, {"*.example.com/status", "status"}, {"/tomcat", "tomcat"}, {"/", "fallback"},
	}))
	for request, want := range map[string]string{
		"photos.example.com/":             "home",
		"photos.example.com/x":            "photos",
		"photos.example.com/album":        "album",
		"photos.example.com/album/new":    "new",
		"photos.example.com/album/new/er": "album",
		"photos.example.com/albums":       "photos",
		"www.example.com/album":           "any",
		"www.example.com/status/x":        "status",
		"a.www.example.com/":              "fallback",
		"example.com/":                    "fallback",
		"192.0.2.1/tomcat/x":              "tomcat",
		"/":                               "fallback",
	} {
		r, _ := spec.ParseIngressRoute(request)
		path := request[len(r.Host):]
		if got := tab.find(r.Host, path); got == nil || got.Service != want+".default" {
			t.Errorf("%s: %+v, want service %s", request, got, want)
		}
	}
	if r := newTable(view(t, [][2]string{{"a.example.com/x", "a"}})).find("a.example.com", "/y"); r != nil {
		t.Errorf("a route for another path: %+v", r)
	}
}

func TestCleanPath(t *testing.T) {
	for path, want := range map[string]string{
		"/a/b": "/a/b", "//a//b/": "/a/b/", "": "/", "/.well-known/x": "/.well-known/x", "/a..b/": "/a..b/",
		"/a/../b": "", "/a/.": "", "/..": "", "a": "", "/app/..;/manager": "", "/app/..;x=1/": "", "/a;x=../b": "/a;x=../b",
	} {
		if got, ok := cleanPath(path); ok != (want != "") || ok && got != want {
			t.Errorf("%q: %q, %t, want %q", path, got, ok, want)
		}
	}
}

// TestBackendsOfRoute: the ready ones count, then the draining ones; ports are found by
// number, name and distance in a range.
func TestBackendsOfRoute(t *testing.T) {
	addr := netip.MustParseAddr
	s := &state.ServiceView{Service: spec.Service{Name: "web", Namespace: "apps", Ports: []spec.ServicePort{
		{Protocol: "udp", Port: 53}, {Protocol: "tcp", Name: "http", Port: 80}, {Protocol: "tcp", Port: 9000, Last: 9010}}}}
	add := func(a string, b state.BackendOf) {
		b.Addr, b.Targets = addr(a), []uint16{53, 8080, 19000}
		s.Backends = append(s.Backends, b)
	}
	add("10.0.0.1", state.BackendOf{Ready: true, Node: "self", Weight: 1})
	add("10.0.0.2", state.BackendOf{Ready: true, Node: "other", Weight: 3})
	add("10.0.0.3", state.BackendOf{Draining: true})
	add("10.0.0.4", state.BackendOf{Failed: true})
	for _, tc := range []struct {
		to, outside string
		want        []string
	}{
		{"web.apps", "", []string{"10.0.0.1:8080", "10.0.0.2:8080"}},
		{"web.apps:http", "", []string{"10.0.0.1:8080", "10.0.0.2:8080"}},
		{"web.apps:9004", "", []string{"10.0.0.1:19004", "10.0.0.2:19004"}},
		{"web.apps:81", "", nil},
		{"web.apps:53", "", nil},
		{"web", "", nil},
		{"web.apps", spec.PolicyPreferNode, []string{"10.0.0.1:8080"}},
	} {
		s.Outside = tc.outside
		r := newTable(view(t, [][2]string{{"/", tc.to}}, s)).find("", "/")
		var got []string
		for _, b := range r.backends {
			got = append(got, b.addr.String())
		}
		if len(got) != len(tc.want) || (len(got) == 0) != (r.why != "") {
			t.Errorf("%s %s: %v, %q, want %v", tc.to, tc.outside, got, r.why, tc.want)
		}
		for i := range tc.want {
			if got[i] != tc.want[i] {
				t.Errorf("%s %s: %v, want %v", tc.to, tc.outside, got, tc.want)
			}
		}
	}
	s.Outside = ""
	s.Backends = s.Backends[2:]
	if r := newTable(view(t, [][2]string{{"/", "web.apps"}}, s)).find("", "/"); len(r.backends) != 1 || r.backends[0].addr.Addr() != addr("10.0.0.3") {
		t.Errorf("without a ready backend: %v, want the draining one", r.backends)
	}
}

func allFit(netip.AddrPort) rank { return rank{} }

// TestPick: weights are kept, each backend is tried once, and those without a connection come last.
func TestPick(t *testing.T) {
	at := func(i byte) netip.AddrPort { return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, i}), 80) }
	r := &route{backends: []backend{{addr: at(1), weight: 1}, {addr: at(2), weight: 3}, {addr: at(3), weight: 4}}, total: 8}
	count := map[netip.AddrPort]int{}
	for range 8000 {
		a, _ := r.pick(preference{}, nil, allFit)
		count[a]++
	}
	for i, b := range r.backends {
		if n := count[b.addr]; n < 800*b.weight || n > 1200*b.weight {
			t.Errorf("backend %d of weight %d got %d of 8000", i+1, b.weight, n)
		}
	}
	var tried []netip.AddrPort
	for range 3 {
		a, ok := r.pick(preference{}, tried, func(a netip.AddrPort) rank {
			if a == at(3) {
				return rank{standing: standingResting}
			}
			return rank{}
		})
		if !ok {
			t.Fatal("no backend")
		}
		tried = append(tried, a)
	}
	if _, ok := r.pick(preference{}, tried, allFit); ok || tried[2] != at(3) {
		t.Errorf("tried %v, want each once and the resting one last", tried)
	}
}

// TestFurtherAway: when the preferred backends fail, the others are tried.
func TestFurtherAway(t *testing.T) {
	near, far := netip.MustParseAddrPort("10.0.0.1:80"), netip.MustParseAddrPort("10.0.0.2:80")
	s := service("web", 80, near, far)
	s.Backends[0].Node = "self"
	for outside, want := range map[string]netip.AddrPort{spec.PolicyPreferNode: far, spec.PolicyLocal: {}} {
		s.Outside = outside
		r := newTable(view(t, [][2]string{{"/", "web"}}, s)).find("", "/")
		if got, _ := r.pick(preference{}, []netip.AddrPort{near}, allFit); got != want {
			t.Errorf("outside %s: the second try goes to %s, want %s", outside, got, want)
		}
	}
}

func TestCertificateOfName(t *testing.T) {
	v := view(t, [][2]string{{"*.example.com", "a"}, {"own.example.com", "a"}, {"/", "a"}, {"www.example.com/x", "a"}, {"b.internal", "a"}})
	v.Ingress[0].Certificate, v.Ingress[1].Certificate, v.Ingress[2].Certificate = "/wildcard", "/own", "/default"
	for host, want := range map[string]string{
		"www.example.com": "/wildcard", "own.example.com": "/own", "b.internal": "", "c.internal": "/default",
	} {
		if got := newTable(v).named(host).Certificate; got != want {
			t.Errorf("%s: certificate %q, want %q", host, got, want)
		}
	}
}

// TestCertificateOfLabels: labels do not replace the certificate that a command names.
func TestCertificateOfLabels(t *testing.T) {
	v := view(t, [][2]string{{"a.example.com", "web"}, {"a.example.com/x", "web"}})
	v.Ingress[1].Certificate, v.Ingress[1].Source = "/label.pem", spec.FromLabel
	for own, want := range map[string]string{"": "/label.pem", "acme": "acme"} {
		if v.Ingress[0].Certificate = own; newTable(v).named("a.example.com").Certificate != want {
			t.Errorf("beside certificate %q, want %s", own, want)
		}
	}
}
