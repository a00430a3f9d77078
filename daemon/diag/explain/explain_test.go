package explain

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// links are in order.
type links struct{}

func (links) Explain(netip.Addr, string) ([]api.Check, error) {
	return []api.Check{{Name: "route", Status: api.CheckOK}}, nil
}

func (links) ExplainInterface(*spec.Attachment, *spec.Interface) ([]api.Check, error) {
	return []api.Check{{Name: "link", Status: api.CheckOK}}, nil
}

func (links) ExplainNeighbor(context.Context, string, netip.Addr, string) ([]api.Check, error) {
	return []api.Check{{Name: "neighbour", Status: api.CheckOK}}, nil
}

func TestTrail(t *testing.T) {
	env := fake.New(t)
	here := netip.MustParseAddr("10.244.0.2")
	env.Endpoint(state.Endpoint{ID: "a", Name: "db", Namespace: "apps", Addrs: []netip.Addr{here}, Ready: true})
	other := env.Other("node2")
	there := env.View().NodeByID(other).Blocks[0].Prefix.Addr().Next().Next()
	web := fake.Web("10.96.0.20")
	web.Ports[0].Protocol = "tcp"
	env.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))

	service := api.Service{Service: web, Ready: 1, Total: 1, Backends: []api.ServiceBackend{{Addr: here, Name: "db", Ready: true}}}
	peer := api.Peer{ID: string(other), Name: "node2", State: "alive", Path: &api.Path{Reached: true}}
	trace := api.LBTrace{Action: "accept", Target: netip.AddrPortFrom(here, 80)}
	route := spec.IngressRoute{Host: "shop.example.com", Path: "/", Service: "web.apps"}
	env.Put(state.Put(state.Cluster, state.KindIngress, route.Key(), route))
	closed := spec.Policy{Name: "closed", Namespace: "apps", DenyIngress: true}
	env.Put(state.Put(state.Cluster, state.KindPolicy, closed.Key(), closed))
	static := spec.Name{Name: "db.example.com", Type: "A", Target: here.String()}
	env.Put(state.Put(state.Cluster, state.KindName, static.Key(), static))
	entry := api.IngressTrace{CertificateRoute: route.Key()}
	var certificate []api.Problem
	x := New(Options{
		Policies: policy.New(policy.Options{Env: env.Env}),
		Health: func(*state.Snapshot) ([]api.SubsystemStatus, []api.Problem) {
			peers := []api.Peer{peer}
			reports := []health.Report{{Name: "lb", Starting: true}, {Name: partCertificates, Problems: certificate},
				findings.Nodes(peers, "", env.Now()), findings.Services([]api.Service{service}, peers)}
			if peer.Path.Problem != "" {
				reports = append(reports, health.Report{Name: partPaths,
					Problems: []api.Problem{{Severity: api.SeverityFail, Subject: peer.Name}}})
			}
			return []api.SubsystemStatus{{Name: "dns"}, {Name: "lb"}}, new(health.Registry).Collect(reports, env.Now())
		},
		Use:       func(*state.Snapshot, *state.View, *state.NetworkView) api.NetworkStatus { return api.NetworkStatus{} },
		WebRoutes: func() []api.IngressRoute { return []api.IngressRoute{{IngressRoute: route}} },
		WebTrace:  func(context.Context, url.Values) (*api.IngressTrace, error) { return &entry, nil },
		Query: func(_ context.Context, q api.DNSQuery) (*api.DNSAnswer, error) {
			if q.Name != static.Name {
				return &api.DNSAnswer{Rcode: "NXDOMAIN"}, nil
			}
			return &api.DNSAnswer{Answer: []string{q.Name + ". 5 IN A " + static.Target}}, nil
		},
		Env: env.Env, Links: links{},
		Owner: func(_ context.Context, q url.Values) (*api.Explanation, error) {
			e := &api.Explanation{Network: "pods", Summary: "network pods"}
			if a := q.Get("addr"); a != here.String() && a != there.String() {
				e.Free = "free"
			}
			return e, nil
		},
		Attachment: func(*state.Endpoint) *spec.Attachment { return &spec.Attachment{Interfaces: make([]spec.Interface, 1)} },
		Service:    func(context.Context, string, bool) (*api.Service, error) { return &service, nil },
		Trace:      func(context.Context, url.Values) (api.LBTrace, error) { return trace, nil },
		Nodes:      func(*state.View) []api.Peer { return []api.Peer{peer} },
		HostAddrs:  func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("192.0.2.1")} },
	})
	names := func(to string) (all, failed []string) {
		t.Helper()
		q := url.Values{"to": {to}}
		if kind, name, found := strings.Cut(to, " "); found {
			q = url.Values{"to": {name}, "kind": {kind}}
		}
		tr, err := x.Trail(t.Context(), q)
		if err != nil {
			t.Fatalf("%s: %v", to, err)
		}
		for _, s := range tr.Steps {
			if all = append(all, strings.ReplaceAll(s.Name, " ", "-")); s.Status == api.CheckFail {
				failed = append(failed, s.Name)
			}
		}
		return all, failed
	}
	for _, tc := range []struct {
		what, to, steps, failed string
		change                  func()
	}{
		{"a workload of this node", "db.apps", "record route link neighbour", "", nil},
		{"a free address", "10.244.0.9", "record route", "record", nil},
		{"a service", "web.apps", "service backend frontend record route link neighbour", "", nil},
		{"its address", "10.96.0.20", "service backend frontend record route link neighbour", "", nil},
		{"this node", "node1", "dns lb", "lb", nil},
		{"another node", "node node2", "peer route mtu probe status", "", nil},
		{"a network", "pods", "network addresses nodes", "", nil},
		{"a policy", "closed.apps", "selects ingress egress", "", nil},
		{"a static name", "db.example.com", "name record route link neighbour", "", nil},
		{"an unknown name", "name bd.example.com", "name", "name", nil},
		{"a route", "shop.example.com", "web-route web-entry service backend frontend record route link neighbour", "", nil},
		{"its certificate", "route shop.example.com", "web-route certificate web-entry service backend frontend record route link neighbour",
			"certificate", func() { certificate = []api.Problem{{Severity: api.SeverityFail, Subject: route.Host}} }},
		{"a certificate that status only warns of", "route shop.example.com",
			"web-route certificate web-entry service backend frontend record route link neighbour", "",
			func() { entry.CertificateFault, certificate[0].Severity = "expires soon", api.SeverityWarn }},
		{"rules that refuse", "web.apps", "service backend frontend record route link neighbour", "frontend", func() { trace.Action = "drop" }},
		{"no backend is ready", "web.apps", "service backend frontend", "service frontend", func() { service.Ready, service.Backends[0].Ready = 0, false }},
		{"a node without an answer", there.String(), "record peer route mtu probe workload", "", nil},
		{"packets get lost", there.String(), "record peer route mtu probe workload", "probe", func() { peer.Path.Problem = "lost" }},
		{"a dead node", there.String(), "record peer route mtu probe workload", "peer probe", func() { peer.State = "dead" }},
		{"a node that is down for maintenance", "node node2", "peer route mtu probe", "peer",
			func() { peer.Drained, peer.Path.Problem = 1, "" }},
		{"encrypted", there.String(), "record peer encryption route mtu probe workload", "", func() {
			peer.State, peer.Path.Problem, peer.Encrypted = "alive", "", &api.EncryptedWay{Kind: api.WayRelayed}
			e := state.Encryption{Phase: state.PhaseCarry, Range: state.DefaultTunnelRange}
			env.Put(state.Put(state.Cluster, state.KindEncryption, e.Key(), e))
		}},
		{"no encrypted way", there.String(), "record peer encryption route mtu probe workload", "encryption",
			func() { peer.Encrypted.Kind = api.WayNone }},
	} {
		if tc.change != nil {
			tc.change()
		}
		all, failed := names(tc.to)
		if !slices.Equal(all, strings.Fields(tc.steps)) || !slices.Equal(failed, strings.Fields(tc.failed)) {
			t.Errorf("%s: steps %v, failed %v; want %s, %s", tc.what, all, failed, tc.steps, tc.failed)
		}
	}
	for _, kind := range api.TrailKinds[1 : len(api.TrailKinds)-1] {
		if _, err := x.Trail(t.Context(), url.Values{"to": {"nosuch"}, "kind": {kind}}); fake.Code(err) != api.CodeNotFound {
			t.Errorf("%s nosuch: %v", kind, err)
		}
	}
	_, err := x.Trail(t.Context(), url.Values{"to": {"bd.apps"}})
	if fake.Code(err) != api.CodeNotFound || !strings.Contains(err.Error(), "did you mean db.apps?") {
		t.Errorf("a name with a typing error: %v", err)
	}
}
