package policy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// stacks is a node with workloads that are named NAME.NAMESPACE.
type stacks struct {
	*fake.Env
	t     *testing.T
	c     *Policies
	addrs map[string]netip.Addr
}

func newStacks(t *testing.T) *stacks {
	env := fake.New(t)
	s := &stacks{Env: env, t: t, c: New(Options{Env: env.Env}), addrs: map[string]netip.Addr{}}
	s.addrs["node2"] = netip.MustParseAddr("192.0.2.2")
	s.addrs["outside"] = netip.MustParseAddr("198.51.100.7")
	s.Peer(state.Node{Name: "node2", Advertise: s.addrs["node2"], Features: state.Features(), NoIngress: true}, env.Config)
	t.Cleanup(func() {
		if err := env.Store.CheckView(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// workload returns an endpoint. compose is PROJECT/SERVICE, or empty.
func (s *stacks) workload(name, compose string, labels ...string) state.Endpoint {
	if !s.addrs[name].IsValid() {
		s.addrs[name] = netip.AddrFrom4([4]byte{10, 244, 0, byte(10 + len(s.addrs))})
	}
	e := state.Endpoint{ID: name, Network: "pods", Kind: state.EndpointDocker, Ready: true,
		Addrs: []netip.Addr{s.addrs[name]}, Labels: map[string]string{}}
	e.Name, e.Namespace = spec.SplitName(name)
	if project, service, ok := strings.Cut(compose, "/"); ok {
		e.Labels[state.LabelComposeProject] = project
		e.Labels[state.LabelComposeService] = service
	}
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		e.Labels[key] = value
	}
	return e
}

func (s *stacks) run(name, compose string, labels ...string) {
	s.Endpoint(s.workload(name, compose, labels...))
}

// want compares who reaches a port of db.shop, by the records and by the rules.
func (s *stacks) want(port uint16, want string) {
	s.t.Helper()
	v := s.View()
	rules := lb.Derive(v, lb.Local{Self: s.Self}).Ruleset()
	inet := rules.Table("inet")
	inet.Chains = slices.DeleteFunc(inet.Chains, func(c nft.Chain) bool { return c.Name == filter.Chain }) // trust
	db := s.addrs["db.shop"]
	var got []string
	for name, a := range s.addrs {
		if a == db {
			continue
		}
		allowed := Evaluate(v, a, netip.AddrPortFrom(db, port), nft.TCP).Ingress.Allowed
		if allowed {
			got = append(got, name)
		}
		verdict := nft.Trace(rules, nft.Packet{In: rules.Arrival(a), Src: a, Dst: db, Proto: nft.TCP, Dport: port})
		if (verdict.Action == "accept") != allowed {
			s.t.Errorf("%s to port %d: the records allow it: %t, but the rules say %s", name, port, allowed, verdict.Action)
		}
	}
	slices.Sort(got)
	if got := strings.Join(got, " "); got != want {
		s.t.Errorf("port %d admits %q, want %q", port, got, want)
	}
}

func (s *stacks) problems() (list []string) {
	for _, p := range s.c.Status(s.View()).Problems {
		list = append(list, fmt.Sprintf("%s: %s", p.Code, p.Text))
	}
	return list
}

const allowFrom = state.LabelAllowFrom + "="

func TestAllowFrom(t *testing.T) {
	const invalid, ineffective = "allow-from-invalid: ", "policy-ineffective: "
	for _, tc := range []struct {
		label       string
		at5432      string
		at80        string
		code, cause string
	}{
		{label: allowFrom + "api", at5432: "api.shop", at80: "api.shop"},
		{label: allowFrom + "api:5432", at5432: "api.shop"},
		{label: allowFrom + "api:5432/udp"},
		{label: allowFrom + "api:5000-6000,\n web:81,80", at5432: "api.shop", at80: "web.shop"},
		{label: allowFrom + "ingress:80", at80: "node2"},
		{label: allowFrom + "backup metrics:80", at5432: "backup.shop", at80: "backup.shop probe.shop"},
		{label: allowFrom + "jobs", at5432: "worker.shop", at80: "worker.shop"},
		{label: allowFrom + "copy/api:5432", at5432: "copy-api.shop"},
		{label: allowFrom + "*/api:5432", at5432: "api.shop copy-api.shop"},
		{label: allowFrom},
		{label: allowFrom + "nobody"},
		{label: allowFrom + "backups", code: ineffective, cause: "has no such service, did you mean backup?"},
		{label: allowFrom + "api.shop", code: ineffective, cause: "did you mean api?"},
		{label: allowFrom + "admin", code: ineffective, cause: "only outside the project shop, did you mean tools/admin?"},
		{label: allowFrom + "legacy", code: ineffective, cause: "selects no workloads by labels"},
		{label: allowFrom + "api, web:http", code: invalid, cause: "admits nobody: web:http"},
		{label: allowFrom + "api 5432", code: invalid, cause: "a port without a name"},
		{label: allowFrom + "api:", code: invalid, cause: "not [PROJECT/]NAME[:PORT]"},
		{label: allowFrom + "api:0", code: invalid, cause: "api:0"},
		{label: allowFrom + `"api"`, code: invalid, cause: "not [PROJECT/]NAME[:PORT]"},
		{label: allowFrom + "*", code: invalid, cause: "not [PROJECT/]NAME[:PORT]"},
		{label: allowFrom + "10.244.0.0/16", code: invalid, cause: "not [PROJECT/]NAME[:PORT]"},
		{label: "nodenet.io/allow_from=api", code: invalid, cause: "write the label as nodenet.io/allow-from"},
		{label: "nodenet.allow-from=api", code: invalid, cause: "write the label as"},
		{label: "nodenet.io/allow=api", code: invalid, cause: "write the label as"},
		{label: "nodenet.io/allow-from: api", code: invalid, cause: "write the label as"},
	} {
		t.Run(tc.label, func(t *testing.T) {
			s := newStacks(t)
			s.run("db.shop", "shop/db", tc.label)
			s.run("api.shop", "shop/api", "nodenet.io/service=api")
			s.run("web.shop", "shop/web")
			s.run("api.staging", "shop/api", "nodenet.io/service=api")
			s.run("copy-api.shop", "copy/api", "nodenet.io/service=api")
			s.run("admin.shop", "tools/admin")
			s.run("backup.shop", "", "nodenet.io/service=backup")
			s.run("probe.shop", "", "nodenet.io/service.metrics=metrics")
			s.run("worker.shop", "", "app=worker")
			for name, selector := range map[string]map[string]string{"jobs": {"app": "worker"}, "legacy": nil} {
				service := spec.Service{Namespace: "shop", Name: name, Selector: selector, Source: spec.FromCommand,
					Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
				s.Put(state.Put(state.Cluster, state.KindService, service.Key(), service))
			}
			s.want(5432, tc.at5432)
			s.want(80, tc.at80)
			got := strings.Join(s.problems(), "\n")
			if !strings.HasPrefix(got, tc.code) || !strings.Contains(got, tc.cause) || (got == "") != (tc.code == "") {
				t.Errorf("problems: %q, want %s%s", got, tc.code, tc.cause)
			}
		})
	}
}

// The protection does not depend on what else runs, and ends only with the label.
func TestAllowFromOverTime(t *testing.T) {
	s := newStacks(t)
	s.run("copy-api.shop", "copy/api", "nodenet.io/service=api")
	s.run("api.shop", "shop/api")
	starting := s.workload("db.shop", "")
	starting.Container = &state.Container{Pending: true}
	s.Endpoint(starting)
	s.want(5432, "")

	s.run("db.shop", "shop/db", allowFrom+"api")
	s.want(5432, "api.shop")
	list, err := s.c.List(t.Context())
	if err != nil || len(list) != 1 || list[0].Source != spec.FromLabel || list[0].Selects != 1 {
		t.Fatalf("policies: %+v, %v", list, err)
	}
	if err := s.c.Remove(t.Context(), list[0].FullName()); fake.Code(err) != api.CodeReadOnly {
		t.Errorf("removing it by command: %v", err)
	}

	s.Put(state.Del(state.Owner, state.KindEndpoint, "api.shop"))
	s.want(5432, "")
	s.run("db.shop", "shop/db")
	s.want(5432, "api.shop copy-api.shop node2 outside")
	if left := s.View().Policies; len(left) != 0 {
		t.Errorf("left: %v", left)
	}
}

func TestAllowFromWithStoredPolicies(t *testing.T) {
	from := func(peer spec.PolicyPeer, ports ...spec.PolicyPort) []spec.PolicyRule {
		return []spec.PolicyRule{{Peers: []spec.PolicyPeer{peer}, Ports: ports}}
	}
	pods := spec.PolicyPeer{Prefix: netip.MustParsePrefix("10.244.0.0/16")}
	const label = "label nodenet.io/allow-from=api:80-5432"
	for name, tc := range map[string]struct {
		policy       spec.Policy
		at5432, at80 string
		api          api.PolicySide // at port 80
	}{
		"open to all": {policy: spec.Policy{Ingress: []spec.PolicyRule{{}}}, at5432: "api.shop", at80: "api.shop",
			api: api.PolicySide{Allowed: true, By: label + ", and policy p.shop, ingress 1", Isolated: []string{label, "p.shop"}}},
		"default deny": {policy: spec.Policy{DenyIngress: true}, api: api.PolicySide{Isolated: []string{"p.shop"}}},
		"fewer ports": {policy: spec.Policy{Ingress: from(pods, spec.PolicyPort{Protocol: "tcp", First: 5000, Last: 6000})},
			at5432: "api.shop", api: api.PolicySide{Isolated: []string{"p.shop"}}},
		"only egress": {policy: spec.Policy{Egress: from(pods)}, at5432: "api.shop", at80: "api.shop",
			api: api.PolicySide{Allowed: true, By: label, Isolated: []string{label}}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStacks(t)
			s.run("db.shop", "shop/db", allowFrom+"api:80-5432")
			s.run("api.shop", "shop/api")
			s.run("web.shop", "shop/web")
			tc.policy.Name, tc.policy.Namespace = "p", "shop"
			if _, err := s.c.Add(t.Context(), tc.policy); err != nil {
				t.Fatal(err)
			}
			s.want(5432, tc.at5432)
			s.want(80, tc.at80)
			s.want(5433, "")
			tc.api.Endpoint, tc.api.Node = "db.shop", string(s.Self)
			got := Evaluate(s.View(), s.addrs["api.shop"], netip.AddrPortFrom(s.addrs["db.shop"], 80), nft.TCP).Ingress
			if d := cmp.Diff(tc.api, got); d != "" {
				t.Errorf("(-want +got):\n%s", d)
			}
		})
	}
}

// The kernel lets a node reach its own workloads, so the ingress itself has to obey the label.
func TestAllowFromKeepsOutOwnIngress(t *testing.T) {
	for value, closed := range map[string]bool{"api": true, "ingress:81": true, "api ingress": false, "ingress:80": false} {
		s := newStacks(t)
		s.run("db.shop", "shop/db", allowFrom+value)
		backend := netip.AddrPortFrom(s.addrs["db.shop"], 80)
		service := &state.ServiceView{Service: spec.Service{Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}},
			Backends: []state.BackendOf{{Addr: backend.Addr(), Node: s.Self, Targets: []uint16{80}, Ready: true}}}
		d := placement.DenialOf(s.View(), &spec.IngressRoute{Path: "/", Service: "db.shop", Port: 80}, service)
		if d.Skips(backend) != closed || d.Closed != closed {
			t.Errorf("%s: skipped %v, closed %t, want %t", value, d.Skipped, d.Closed, closed)
		}
		if closed && !strings.HasPrefix(d.Text(), "label "+allowFrom+value+" keeps the ingress") {
			t.Errorf("%s: %s", value, d.Text())
		}
	}
}

func TestAllowFromOnOlderNode(t *testing.T) {
	s := newStacks(t)
	s.run("db.shop", "shop/db", allowFrom+"api")
	s.run("api.shop", "shop/api")
	stored := func() []*spec.Policy {
		if err := s.c.hold(t.Context()); err != nil {
			t.Fatal(err)
		}
		return slices.Collect(state.Of[spec.Policy](s.Store.Snapshot(), s.Self))
	}
	if got := stored(); len(got) != 0 {
		t.Fatalf("without an older node: %v", got)
	}

	replica := s.workload("replica.shop", "shop/db", allowFrom+"api")
	old := s.Peer(state.Node{Name: "old", Advertise: netip.MustParseAddr("192.0.2.3")}, s.Config,
		state.Put(state.Owner, state.KindEndpoint, replica.ID, replica))
	got := stored()
	if len(got) != 1 || !got[0].Selects("shop", replica.Labels) || !got[0].DenyIngress || len(got[0].Ingress) > 0 {
		t.Fatalf("policies for the older node: %+v", got)
	}
	s.want(5432, "api.shop")
	if p := s.problems(); len(p) != 1 || !strings.HasPrefix(p[0], "allow-from-held: ") || !strings.Contains(p[0], "on old ") {
		t.Errorf("problems: %q", p)
	}

	s.Put(state.Put(state.Cluster, state.KindForgotten, string(old), state.Forgotten{Epoch: 1}))
	if got := stored(); len(got) != 0 {
		t.Errorf("after the last older node: %v", got)
	}
}
