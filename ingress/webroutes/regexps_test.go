package webroutes

import (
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
