package webroutes

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func destinations(v *state.View) (text string) {
	for _, r := range v.Ingress {
		text += fmt.Sprintf("%s %s; ", r.Key(), r.Service)
	}
	return text
}

func withLabels(t *testing.T, labels ...string) (*fake.Env, *Routes) {
	env := fake.New(t)
	env.Endpoint(state.Endpoint{ID: "a", Namespace: "default", Ready: true, Labels: pairs(labels...),
		Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}})
	return env, New(env.Env)
}

// An older node cannot read a route with conditions. Its requests must not reach the open route there.
func TestProtectedConditionsBesideOlderNode(t *testing.T) {
	env, c := withLabels(t, "service=web", "ingress=a.test,b.test", "ingress.x=a.test@x", "ingress-match-path.x=secret",
		"ingress-client.x=192.0.2.1", "ingress.y=b.test@y", "ingress-match-path.y=open")
	for _, want := range []string{
		"a.test web.default; a.test@x web.default; b.test web.default; b.test@y web.default; ",
		"a.test held-back.default; a.test@x held-back.default; b.test web.default; b.test@y held-back.default; ",
	} {
		if err := errors.Join(c.declareLabels(t.Context()), env.Store.ReviewHeld(t.Context())); err != nil {
			t.Fatal(err)
		}
		if got := destinations(env.View()); got != want {
			t.Errorf("routes %s\nwant   %s", got, want)
		}
		env.Peer(state.Node{Name: "old", Advertise: netip.MustParseAddr("192.0.2.2")}, env.Config)
	}
	if held := env.Store.HeldBack(); len(held) != 2 || held[0].Nodes[0] != "old" {
		t.Errorf("held back: %v", held)
	}
}

func TestConditionsOfLabelsKeepProtection(t *testing.T) {
	env, c := withLabels(t, "service=web", "ingress=c.test", "ingress.x=a.test@x,b.test@x/exact$,c.test@x", "ingress-match-path.x=.")
	for _, key := range []string{"a.test", "b.test/exact$", "c.test@y"} {
		r, err := spec.ParseIngress(key, "own")
		if err != nil {
			t.Fatal(err)
		}
		r.Clients = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		if r.Conditional() {
			r.MatchPath = []spec.Match{{Regexp: "secret"}}
		}
		if _, err := c.Add(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.declareLabels(t.Context()); err != nil {
		t.Fatal(err)
	}
	const want = "a.test own.default; b.test/exact$ own.default; c.test web.default; c.test@x web.default; c.test@y own.default; "
	if got := destinations(env.View()); got != want {
		t.Errorf("routes %s\nwant   %s", got, want)
	}
}
