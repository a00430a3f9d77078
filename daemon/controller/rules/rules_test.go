package rules

import (
	"context"
	"errors"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/lb"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/test/harness/fake"
)

// balancer has the rules of a node without services, and a docker firewall.
type balancer struct {
	env        *fake.Env
	integrated []string
	checked    []string // integrated, at the last check
}

func (b *balancer) Inspect() (nft.Ruleset, error) {
	s := b.env.Config.ServiceRange
	return lb.Derive(b.env.Store.Snapshot().View(), lb.Local{Self: b.env.Self, Range: s.Prefix, Resolver: s.DNS,
		VIPBlocks:       []netip.Prefix{netip.MustParsePrefix("10.96.9.0/24")},
		ClusterPrefixes: []netip.Prefix{s.Prefix}, NodeAddrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}).Ruleset(), nil
}
func (b *balancer) Firewalls() ([]hostfw.FirewallState, error) {
	return []hostfw.FirewallState{{Name: "docker", Found: true, On: len(b.integrated) > 0}}, nil
}
func (b *balancer) SetFirewalls(names []string) { b.integrated = names }
func (b *balancer) AwaitCheck(context.Context)  { b.checked = b.integrated }
func (b *balancer) Integrated() []string        { return b.integrated }
func (b *balancer) Integrate(names []string, remove, dry bool) ([]string, error) {
	switch {
	case slices.Contains(names, "pf"):
		return nil, errors.New("unknown firewall pf")
	case dry:
	case remove:
		b.integrated = nil
	default:
		b.integrated = names
	}
	return []string{"a rule"}, nil
}

func TestTrace(t *testing.T) {
	env := fake.New(t)
	r, err := New(Options{Env: env.Env, LB: &balancer{env: env}, Dir: env.Dir})
	if err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string]string{
		"from=192.0.2.1&to=10.96.0.10:53&protocol=udp&slot=0":    "accept",
		"from=192.0.2.1&to=10.96.9.9:80&protocol=tcp&slot=0":     "drop",   // a service address without a service
		"from=192.0.2.1&to=10.100.0.5:80&protocol=tcp&slot=0":    "accept", // outside the blocks
		"from=192.0.2.1&to=198.51.100.1:80&protocol=tcp&slot=7":  "accept",
		"from=x&to=10.96.0.10:53&protocol=udp&slot=0":            `from "x": not an address`,
		"from=192.0.2.1&to=10.96.0.10&protocol=udp&slot=0":       `to "10.96.0.10": not ADDRESS:PORT`,
		"from=::1&to=10.96.0.10:53&protocol=udp&slot=0":          "not the same version of IP",
		"from=192.0.2.1&to=10.96.0.10:53&protocol=icmp&slot=0":   `protocol "icmp": use tcp, udp or sctp`,
		"from=192.0.2.1&to=10.96.0.10:53&protocol=udp&slot=-1":   `slot "-1": not a number`,
		"from=192.0.2.1&to=10.96.0.10:99999&protocol=udp&slot=0": "not ADDRESS:PORT",
	} {
		q, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		got, err := r.Trace(t.Context(), q)
		if err != nil {
			if fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", query, err, want)
			}
		} else if got.Action != want || len(got.Chains) == 0 {
			t.Errorf("%s: %+v, want %s", query, got, want)
		}
	}
	if d, err := r.Dump(t.Context()); err != nil || !strings.Contains(d.Ruleset, "table inet nodenet") {
		t.Errorf("dump: %v: %s", err, d.Ruleset)
	}
}

// A restart continues with the firewalls that were integrated before.
func TestIntegratedFirewallsAreSaved(t *testing.T) {
	env := fake.New(t)
	start := func() (*Rules, *balancer) {
		b := &balancer{env: env}
		r, err := New(Options{Env: env.Env, LB: b, Dir: env.Dir})
		if err != nil {
			t.Fatal(err)
		}
		return r, b
	}
	r, _ := start()
	for _, step := range []struct {
		request api.FirewallRequest
		code    string
		saved   []string // after a restart
	}{
		{api.FirewallRequest{}, api.CodeInvalid, nil},
		{api.FirewallRequest{Names: []string{"pf"}}, api.CodeInvalid, nil},
		{api.FirewallRequest{Names: []string{"docker"}, DryRun: true}, "", nil},
		{api.FirewallRequest{Names: []string{"docker"}}, "", []string{"docker"}},
		{api.FirewallRequest{Remove: true}, "", nil},
	} {
		if _, err := r.ChangeFirewalls(t.Context(), step.request); fake.Code(err) != step.code {
			t.Errorf("%+v: %v, want code %q", step.request, err, step.code)
		}
		var b *balancer
		if r, b = start(); !slices.Equal(b.integrated, step.saved) {
			t.Errorf("%+v: %v after a restart, want %v", step.request, b.integrated, step.saved)
		}
	}
}

func TestIntegrateReturnsAfterTheCheck(t *testing.T) {
	env := fake.New(t)
	b := &balancer{env: env}
	r, err := New(Options{Env: env.Env, LB: b, Dir: env.Dir})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.ChangeFirewalls(t.Context(), api.FirewallRequest{Names: []string{"docker"}}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(b.checked, []string{"docker"}) {
		t.Errorf("the last check saw the integrations %v, want docker", b.checked)
	}
}
