package policy

import (
	"net/netip"
	"net/url"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// What is added by command is in the view; what a Nodefile declares is its own,
// and what says nothing or nonsense is refused with a reason.
func TestPolicies(t *testing.T) {
	env := fake.New(t)
	c := New(Options{Env: env.Env})
	p := netip.MustParsePrefix
	prefix := p("192.0.2.0/24")
	web := spec.Policy{Namespace: "apps", Name: "web", Selector: map[string]string{"app": "web"}, Ingress: []spec.PolicyRule{{
		Peers: []spec.PolicyPeer{{Namespace: "*", Labels: map[string]string{"role": "probe"}}, {Prefix: prefix, Except: []netip.Prefix{p("192.0.2.128/25")}}, {Node: true}},
		Ports: []spec.PolicyPort{{Protocol: "tcp", First: 80, Last: 88}},
	}}}
	peer := func(x spec.PolicyPeer) spec.Policy {
		return spec.Policy{Name: "p", Egress: []spec.PolicyRule{{Peers: []spec.PolicyPeer{x}}}}
	}
	port := func(x spec.PolicyPort) spec.Policy {
		return spec.Policy{Name: "p", Ingress: []spec.PolicyRule{{Ports: []spec.PolicyPort{x}}}}
	}
	bits := netip.PrefixFrom(netip.MustParseAddr("192.0.2.1"), 24)
	for _, tc := range []struct {
		what string
		p    spec.Policy
		code string
	}{
		{"a policy", web, ""},
		{"the same again", web, ""},
		{"the default namespace", spec.Policy{Name: "deny", DenyEgress: true}, ""},
		{"no name", spec.Policy{DenyIngress: true}, api.CodeInvalid},
		{"nothing", spec.Policy{Name: "p"}, api.CodeInvalid},
		{"nobody", peer(spec.PolicyPeer{}), api.CodeInvalid},
		{"two kinds of peer", peer(spec.PolicyPeer{Node: true, Prefix: prefix}), api.CodeInvalid},
		{"host bits", peer(spec.PolicyPeer{Prefix: bits}), api.CodeInvalid},
		{"an exception elsewhere", peer(spec.PolicyPeer{Prefix: prefix, Except: []netip.Prefix{p("10.0.0.0/8")}}), api.CodeInvalid},
		{"an exception from nothing", peer(spec.PolicyPeer{Namespace: "a", Except: []netip.Prefix{prefix}}), api.CodeInvalid},
		{"a namespace that is none", peer(spec.PolicyPeer{Namespace: "a b"}), api.CodeInvalid},
		{"a range that ends before it begins", port(spec.PolicyPort{Protocol: "tcp", First: 2, Last: 1}), api.CodeInvalid},
		{"port 0", port(spec.PolicyPort{Protocol: "tcp"}), api.CodeInvalid},
		{"a protocol without ports", port(spec.PolicyPort{Protocol: "icmp", First: 1, Last: 1}), api.CodeInvalid},
	} {
		if _, err := c.Add(t.Context(), tc.p); fake.Code(err) != tc.code {
			t.Errorf("%s: %v, want code %q", tc.what, err, tc.code)
		}
	}
	list, err := c.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := web
	want.Source = "command"
	if d := cmp.Diff([]api.Policy{{Policy: want}, {Policy: spec.Policy{Namespace: "default", Name: "deny", DenyEgress: true, Source: "command"}}}, list, cmpopts.EquateComparable(netip.Prefix{}),
		cmpopts.IgnoreFields(api.Policy{}, "Warnings")); d != "" {
		t.Errorf("policies (-want +got):\n%s", d)
	}

	cfg := *env.Config
	cfg.Policies = []spec.Policy{{Namespace: "default", Name: "filed", DenyIngress: true}}
	env.Declare(&cfg)
	declared := slices.ContainsFunc(env.Store.Snapshot().View().Policies, func(p *spec.Policy) bool {
		return p.Key() == "default/filed" && p.DenyIngress && p.Source == spec.FromNodefile
	})
	if !declared {
		t.Error("the policy of the Nodefile is not there")
	}
	if err := c.Remove(t.Context(), "filed"); fake.Code(err) != api.CodeReadOnly {
		t.Errorf("removing it by command: %v", err)
	}
	if _, err := c.Add(t.Context(), spec.Policy{Name: "filed", DenyEgress: true}); fake.Code(err) != api.CodeReadOnly {
		t.Errorf("changing it by command: %v", err)
	}
	env.Declare(env.Config)
	for name, want := range map[string]string{"web.apps": "", "deny": "", "filed": api.CodeNotFound} {
		if err := c.Remove(t.Context(), name); fake.Code(err) != want {
			t.Errorf("remove %s: %v, want code %q", name, err, want)
		}
	}
	if v := env.Store.Snapshot().View(); len(v.Policies) != 0 {
		t.Errorf("left: %v", v.Policies)
	}
}

// What a word at the end of a connection stands for.
func TestPolicyEnds(t *testing.T) {
	a := netip.MustParseAddr
	v := state.NewView(state.View{}, []*state.EndpointView{
		{Endpoint: &state.Endpoint{ID: "apps.web", Name: "web", Namespace: "apps", Addrs: []netip.Addr{a("10.244.0.2"), a("fd00::2")}}},
		{Endpoint: &state.Endpoint{ID: "db", Name: "db", Namespace: "default", Addrs: []netip.Addr{a("10.244.0.3")}}},
	}, []*state.ServiceView{{
		Service: spec.Service{Namespace: "apps", Name: "front", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}, {Protocol: "tcp", Port: 9000, Last: 9010}}},
		VIP:     a("10.96.0.20"), Backends: []state.BackendOf{{Addr: a("10.244.0.2"), Targets: []uint16{8080, 19000}}},
	}})
	for _, tc := range []struct {
		word string
		port uint16
		want string // of the first; or an error's code
		n    int
	}{
		{"192.0.2.1", 80, "192.0.2.1:80", 1},
		{"web.apps", 80, "10.244.0.2:80", 2},
		{"apps.web", 80, "10.244.0.2:80", 2},
		{"db", 3306, "10.244.0.3:3306", 1},
		{"front.apps", 80, "10.244.0.2:8080", 1},
		{"10.96.0.20", 80, "10.244.0.2:8080", 1},
		{"10.96.0.20", 9004, "10.244.0.2:19004", 1},
		{"front.apps", 0, "10.244.0.2:0", 1},
		{"front.apps", 81, api.CodeInvalid, 0},
		{"nobody", 80, api.CodeNotFound, 0},
	} {
		got, err := policyEnd(v, tc.word, tc.port, "tcp")
		text := fake.Code(err)
		if err == nil {
			text = got[0].String()
		}
		if text != tc.want || len(got) != tc.n {
			t.Errorf("%s port %d: %v, %v, want %s and %d", tc.word, tc.port, got, err, tc.want, tc.n)
		}
	}
	env := fake.New(t)
	c := New(Options{Env: env.Env})
	for _, q := range []url.Values{
		{"from": {"192.0.2.1"}, "to": {"192.0.2.2"}, "port": {"80"}, "protocol": {"icmp"}},
		{"from": {"192.0.2.1"}, "to": {"192.0.2.2"}, "port": {"0"}, "protocol": {"tcp"}},
		{"from": {"192.0.2.1"}, "to": {"2001:db8::1"}, "port": {"80"}, "protocol": {"tcp"}},
	} {
		if _, err := c.Test(t.Context(), q); fake.Code(err) != api.CodeInvalid {
			t.Errorf("%v: %v", q, err)
		}
	}
}

// TestAddressOfAServiceStandsForItsBackends: an address of a service stands for its
// backends of that version.
func TestAddressOfAServiceStandsForItsBackends(t *testing.T) {
	a := netip.MustParseAddr
	v := state.NewView(state.View{}, nil, []*state.ServiceView{{
		Service: spec.Service{Namespace: "apps", Name: "web", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}},
		VIP:     a("10.96.0.20"), VIP6: a("fd00:10:96::14"),
		Backends: []state.BackendOf{{Addr: a("192.0.2.1"), Targets: []uint16{8080}}, {Addr: a("2001:db8::1"), Targets: []uint16{8080}}},
	}})
	for word, want := range map[string]string{"10.96.0.20": "192.0.2.1:8080", "fd00:10:96::14": "[2001:db8::1]:8080"} {
		got, err := policyEnd(v, word, 80, "tcp")
		if err != nil || len(got) != 1 || got[0].String() != want {
			t.Errorf("%s: %v, %v, want %s", word, got, err, want)
		}
	}
}

// kernel has rules that let nothing through.
type kernel struct{}

func (kernel) TracePolicy(netip.Addr, netip.AddrPort, uint8) (api.PolicyKernel, error) {
	return api.PolicyKernel{Chain: "ingress"}, nil
}

func (kernel) IsContainer(netip.Addr) bool { return false }
func (kernel) Admits(_, _ netip.Addr) bool { return false }

// TestKernelsAreCompared: a node whose kernel denies what the records allow is named.
func TestKernelsAreCompared(t *testing.T) {
	env := fake.New(t)
	env.Endpoint(state.Endpoint{ID: "web", Name: "web", Namespace: "default", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.2")}})
	c := New(Options{Env: env.Env, Rules: kernel{}})
	if _, err := c.Add(t.Context(), spec.Policy{Name: "web", Ingress: []spec.PolicyRule{{Ports: []spec.PolicyPort{{Protocol: "tcp", First: 80, Last: 80}}}}}); err != nil {
		t.Fatal(err)
	}
	for port, differs := range map[string]bool{"80": true, "81": false} {
		got, err := c.Test(t.Context(), url.Values{"from": {"192.0.2.1"}, "to": {"192.0.2.2"}, "port": {port}, "protocol": {"tcp"}})
		if err != nil {
			t.Fatal(err)
		}
		want := []api.PolicyKernel{{Node: "node1", Chain: "ingress", Differs: differs}}
		if r := got.Results[0]; r.Differs != differs || r.Ingress.Node != "node1" || !cmp.Equal(want, r.Kernel) {
			t.Errorf("port %s: %+v", port, r)
		}
	}
}
