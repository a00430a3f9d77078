package ingress

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

func withSource(s *state.ServiceView, prefixes ...string) *state.ServiceView {
	for _, p := range prefixes {
		s.Sources = append(s.Sources, netip.MustParsePrefix(p))
	}
	return s
}

// TestSourceHoldsAtRoutes: requests, the trace and the list of exposure agree, and judge the client behind a proxy.
func TestSourceHoldsAtRoutes(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := declared(t, []string{"a.test office", "all.test office; client 0.0.0.0/0 ::/0", "half.test office; client 192.0.2.128/25",
		"apart.test office; client 203.0.113.0/24", "site.test web", "site.test/admin office", "kube.test office"},
		withSource(service("office", 80, at), "192.0.2.0/24"), service("web", 80, at))
	v.Ingress[6].Source = spec.FromKubernetes
	v.Service("default/office").Source = spec.FromKubernetes
	s, srv := front(t, v)
	s.opt.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	plan := s.table.Load().plan
	clients := []string{"192.0.2.7", "192.0.2.200", "203.0.113.9", "2001:db8::1"}
	for key, want := range map[string][]int{
		"a.test":          {200, 200, 403, 403},
		"all.test":        {200, 200, 403, 403},
		"half.test":       {403, 200, 403, 403},
		"apart.test":      {403, 403, 403, 403},
		"site.test":       {200, 200, 200, 200},
		"site.test/admin": {200, 200, 403, 403},
		"kube.test":       {200, 200, 200, 200},
	} {
		host, path, _ := strings.Cut(key, "/")
		trace := traced(t, s, "http://"+key)
		for i, client := range clients {
			addr := netip.MustParseAddr(client)
			got, _, _ := ask(t, srv, "GET", host, "/"+path, nil, "X-Forwarded-For", "192.0.2.200, "+client)
			exposed := slices.ContainsFunc(plan.Admitting(addr), func(r *spec.IngressRoute) bool { return r.Key() == key })
			byTrace := !strings.HasPrefix(trace.Problem, "refused") && (len(trace.Clients) == 0 || within(trace.Clients, addr))
			if admitted := want[i] == 200; got != want[i] || exposed != admitted || byTrace != admitted {
				t.Errorf("%s from %s: %d, want %d; exposed: %t, by the trace: %t", key, client, got, want[i], exposed, byTrace)
			}
		}
	}
	for _, path := range []string{"/Admin", "/admin;x"} {
		if got, _, _ := ask(t, srv, "GET", "site.test", path, nil, "X-Forwarded-For", "203.0.113.9"); got != 403 {
			t.Errorf("%s: %d, want 403", path, got)
		}
	}
	var st health.Report
	plan.report(&st)
	if len(st.Problems) != 1 || st.Problems[0].Subject != "apart.test" {
		t.Errorf("problems: %+v, want one of the route that admits nobody", st.Problems)
	}
}

func TestSourceHoldsAtPassThrough(t *testing.T) {
	own := httptest.NewTLSServer(nil)
	t.Cleanup(own.Close)
	at := netip.MustParseAddrPort(own.Listener.Addr().String())
	addr, _ := secureFront(t, declared(t, []string{"near.test near; pass_through", "far.test far; pass_through"},
		withSource(service("near", 443, at), "127.0.0.0/8"), withSource(service("far", 443, at), "192.0.2.0/24")))
	for host, want := range map[string]bool{"near.test": true, "far.test": false} {
		c, err := tls.Dial("tcp", addr, &tls.Config{ServerName: host, InsecureSkipVerify: true})
		if err == nil {
			c.Close()
		}
		if (err == nil) != want {
			t.Errorf("%s: %v, want a connection: %t", host, err, want)
		}
	}
}

// A `source` within the devices' range is no grant, as a route's own `client` is.
func TestSourceGrantsDeviceNothing(t *testing.T) {
	device := netip.MustParseAddr("10.99.0.5")
	v := declared(t, []string{"a.test web; private"}, withSource(service("web", 80), "10.99.0.5/32"))
	v.DeviceRange = netip.MustParsePrefix("10.99.0.0/24")
	if got := new(Planner).Plan(v).Admitting(device); len(got) > 0 {
		t.Errorf("the device reaches %s", got[0].Key())
	}
}

// The clients of a route get the refusals of its login service, so labels cannot name one that is closed to them.
func TestLabelsAskNoServiceBehindSource(t *testing.T) {
	for settings, allowed := range map[string]bool{"": false, "; client 192.0.2.0/25": true, "; client 192.0.0.0/16": false} {
		v := declared(t, []string{"labels.test web; forward_auth sso/auth" + settings, "sso.test sso"},
			withSource(service("sso", 80, gone(t)), "192.0.2.0/24"))
		v.Ingress[0].Source = spec.FromLabel
		auth := new(Planner).Plan(v).Routes[0].Auth
		if asks := len(auth.Backends) > 0; asks != allowed {
			t.Errorf("with %q: %+v", settings, auth)
		}
	}
}
