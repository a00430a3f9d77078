package webroutes

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// TestRoutes: commands change what commands made; a Nodefile's routes are its own.
func TestRoutes(t *testing.T) {
	env := fake.New(t)
	c := New(env.Env)
	route := func(at, to string) spec.IngressRoute {
		r, err := spec.ParseIngress(at, to)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	got, err := c.Add(t.Context(), route("a.example.com", "web"))
	if err != nil || got.Problem != "there is no service web.default" || got.Source != spec.FromCommand {
		t.Errorf("added: %+v, %v", got, err)
	}
	env.Put(state.Put(state.Cluster, state.KindService, "default/small", spec.Service{Name: "small", Namespace: "default",
		Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}))
	for to, want := range map[string]string{"small": "", "small:80": "", "small:99": "the service has no such TCP port"} {
		if got, err := c.Add(t.Context(), route("a.example.com", to)); err != nil || got.Problem != want {
			t.Errorf("to %s: %+v, %v, want problem %q", to, got, err, want)
		}
	}
	asking := route("a.example.com", "small")
	asking.ForwardAuth = spec.AuthService{Service: "sso.default", Path: "/auth"}
	if got, err := c.Add(t.Context(), asking); err != nil || got.Problem != "forward_auth: there is no service sso.default" {
		t.Errorf("with forward_auth: %+v, %v", got, err)
	}
	if _, err := c.Add(t.Context(), spec.IngressRoute{Path: "x", Service: "web.default"}); fake.Code(err) != api.CodeInvalid {
		t.Errorf("a path without a slash: %v", err)
	}
	cfg := *env.Config
	cfg.Ingress = []spec.IngressRoute{route("b.example.com", "web")}
	env.Declare(&cfg)
	if list := c.List(); len(list) != 2 || list[1].Source != spec.FromNodefile {
		t.Errorf("routes: %+v", list)
	}
	if _, err := c.Add(t.Context(), route("b.example.com", "other")); fake.Code(err) != api.CodeReadOnly {
		t.Errorf("changing the Nodefile's by command: %v", err)
	}
	for name, want := range map[string]string{"A.example.com/": "", "b.example.com": api.CodeReadOnly, "c.example.com": api.CodeNotFound, "": api.CodeInvalid} {
		if err := c.Remove(t.Context(), name); fake.Code(err) != want {
			t.Errorf("remove %q: %v, want code %q", name, err, want)
		}
	}
	env.Declare(env.Config)
	if list := c.List(); len(list) != 0 {
		t.Errorf("left: %+v", list)
	}
}

// TestLabels: a workload declares a route by labels, and takes it along.
func TestLabels(t *testing.T) {
	env := fake.New(t)
	c := New(env.Env)
	labels := map[string]string{"nodenet.io/service": "photos", "nodenet.io/ingress": "photos.example.com/album, /photos", "nodenet.io/ingress-strip-prefix": "true"}
	env.Endpoint(state.Endpoint{ID: "a", Namespace: "apps", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}, Labels: labels})
	for range 2 {
		if err := c.declareLabels(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	list := c.List()
	if len(list) != 2 || list[1].Key() != "photos.example.com/album" || list[1].To() != "photos.apps" || !list[1].StripPrefix || list[1].Source != spec.FromLabel {
		t.Errorf("routes: %+v", list)
	}
	if err := c.Remove(t.Context(), "photos.example.com/album"); err == nil || !strings.Contains(err.Error(), "by labels of endpoints on") {
		t.Errorf("removed by command: %v", err)
	}
	env.Put(state.Del(state.Owner, state.KindEndpoint, "a"))
	if err := c.declareLabels(t.Context()); err != nil || len(c.List()) != 0 {
		t.Errorf("after its end: %+v, %v", c.List(), err)
	}
	for _, bad := range []map[string]string{
		{"nodenet.io/ingress": "a.example.com"},
		{"nodenet.io/ingress": "a_b", "nodenet.io/service": "web"},
		{"nodenet.io/ingress-sticky": "true", "nodenet.io/service": "web"},
		{"nodenet.io/ingress": "a.example.com", "nodenet.io/service": "web", "nodenet.io/ingress-timeout": "x"},
		// not client:
		{"nodenet.io/ingress": "a.example.com", "nodenet.io/service": "web", "nodenet.io/ingress_client": "192.0.2.0/24"},
		{"nodenet.io/ingress": "a.example.com", "nodenet.io/service": "web", "nodenet.io/ingress-clients": "192.0.2.0/24"},
	} {
		if CheckLabels("", bad) == nil {
			t.Errorf("accepted: %v", bad)
		}
	}
}

// TestLabelsKeepProtection: whatever a workload's labels declare, a protected route keeps its requests. The
// disagreement is reported.
func TestLabelsKeepProtection(t *testing.T) {
	const label = "nodenet.io/ingress"
	near := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	for _, tc := range []struct {
		name, by, route string // the protected one
		labels          map[string]string
		open            bool // the labels' route is used
	}{
		{"same route", spec.FromCommand, "a.test", map[string]string{label: "a.test"}, false},
		{"same route in the Nodefile", spec.FromNodefile, "a.test", map[string]string{label: "a.test"}, false},
		{"same route by other labels", spec.FromLabel, "a.test", map[string]string{label: "a.test"}, false},
		{"longer path", spec.FromCommand, "a.test", map[string]string{label: "a.test/login"}, false},
		{"exact path", spec.FromCommand, "a.test", map[string]string{label: "a.test/$"}, false},
		{"name of a wildcard", spec.FromCommand, "*.corp.test", map[string]string{label: "a.corp.test"}, false},
		{"all paths", spec.FromCommand, "a.test/admin", map[string]string{label: "a.test", label + "-pass-through": "true"}, false},
		{"shorter path", spec.FromCommand, "a.test/admin", map[string]string{label: "a.test"}, true},
		{"beside an exact path", spec.FromCommand, "a.test/$", map[string]string{label: "a.test"}, true},
		{"beside a fallback", spec.FromCommand, "/", map[string]string{label: "a.test"}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			env := fake.New(t)
			c := New(env.Env)
			attach := func(id, addr string, labels map[string]string) {
				labels["nodenet.io/service"] = "web"
				env.Endpoint(state.Endpoint{ID: id, Namespace: "default", Addrs: []netip.Addr{netip.MustParseAddr(addr)}, Labels: labels})
			}
			r, _ := spec.ParseIngress(tc.route, "web")
			switch r.Clients, r.Source = near, tc.by; tc.by {
			case spec.FromCommand:
				env.Put(state.Put(state.Cluster, state.KindIngress, r.Key(), r))
			case spec.FromNodefile:
				env.Put(state.Put(state.Owner, state.KindIngress, r.Key(), r))
			default:
				attach("b", "10.244.0.3", map[string]string{label: tc.route, label + "-client": near[0].String()})
			}
			attach("a", "10.244.0.2", tc.labels)
			if err := c.declareLabels(t.Context()); err != nil {
				t.Fatal(err)
			}
			v := env.View()
			open := slices.ContainsFunc(v.Ingress, func(r *spec.IngressRoute) bool { return len(r.Clients) == 0 })
			if reported := len(v.Conflicts)+len(c.Conflicts()) > 0; open != tc.open || reported == tc.open {
				t.Errorf("routes %+v, conflicts %v and %v", c.List(), v.Conflicts, c.Conflicts())
			}
		})
	}
}

// TestAddRetries: a command that adds a route with a public certificate ends the pause after failed orders.
func TestAddRetries(t *testing.T) {
	c := New(fake.New(t).Env)
	var hosts []string
	c.Retry = func(_ context.Context, host string) error {
		hosts = append(hosts, host)
		return nil
	}
	for host, certificate := range map[string]string{"own.test": "", "public.test": spec.CertificateACME} {
		r := spec.IngressRoute{Host: host, Path: "/", Service: "web.default", Certificate: certificate}
		if _, err := c.Add(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(hosts, []string{"public.test"}) {
		t.Errorf("tried again: %v", hosts)
	}
}

// A container has its labels in the namespace of each of its networks.
func TestRouteOnTwoNetworks(t *testing.T) {
	for _, tc := range []struct {
		first, second, secondID, service string
		conflicts                        int
	}{
		{"back", "default", "a/eth1", "web.default", 0},
		{"default", "back", "a/eth1", "web.default", 0},
		{"front", "back", "a/eth1", "web.back", 0},
		{"default", "back", "other/eth0", "web.default", 1},
	} {
		env := fake.New(t)
		c := New(env.Env)
		labels := map[string]string{state.LabelService: "web", state.LabelIngress: "a.test"}
		addr := netip.MustParseAddr("10.244.0.2")
		env.Endpoint(state.Endpoint{ID: "a/eth0", Namespace: tc.first, Addrs: []netip.Addr{addr}, Labels: labels})
		env.Endpoint(state.Endpoint{ID: tc.secondID, Namespace: tc.second, Addrs: []netip.Addr{addr.Next()}, Labels: labels})
		err := c.declareLabels(t.Context())
		if got := c.List(); err != nil || len(got) != 1 || got[0].Service != tc.service || len(c.Conflicts()) != tc.conflicts {
			t.Errorf("%+v: routes %+v, conflicts %q, %v", tc, got, c.Conflicts(), err)
		}
	}
}
