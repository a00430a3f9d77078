package service

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// The address of a container with its service's name leads to the service for as long as a client may know it.
func TestShadowOutlivesItsContainer(t *testing.T) {
	env, ss := newServices(t)
	now := time.Now()
	ss.Now = func() time.Time { return now }
	web := fake.Web("10.96.0.20")
	web.Selector = map[string]string{"app": "web"}
	if _, err := ss.Add(t.Context(), web); err != nil {
		t.Fatal(err)
	}
	block := state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/24"),
		Gateway: netip.MustParseAddr("10.244.0.1")}
	env.Put(state.Put(state.Owner, state.KindBlock, "pods/10.244.0.0/24", block))
	start := func(id, addr, name string) {
		env.Endpoint(state.Endpoint{ID: id, Namespace: "apps", Kind: state.EndpointDocker, Ready: true,
			Addrs: []netip.Addr{netip.MustParseAddr(addr)}, Labels: map[string]string{"app": name}, Created: now.Unix(),
			Container: &state.Container{Names: []string{id, name}}})
	}
	stop := func(id string) { env.Put(state.Del(state.Owner, state.KindEndpoint, id)) }
	want := func(when string, addrs ...string) {
		t.Helper()
		if err := ss.Ensure(t.Context(), ss.shadowOps); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, at := range env.View().Service(spec.KeyOf("web.apps")).Shadows {
			got = append(got, at.Addr.String())
		}
		if !slices.Equal(got, addrs) {
			t.Errorf("%s: %q, want %q", when, got, addrs)
		}
	}
	start("client", "10.244.0.2", "proxy")
	start("one", "10.244.0.3", "web")
	want("it runs", "10.244.0.3")
	stop("one")
	want("it is gone", "10.244.0.3")
	start("other", "10.244.0.3", "db")
	want("another container has its address")
	stop("other")
	now = now.Add(2 * shadowRest)
	want("its client still runs", "10.244.0.3")
	stop("client")
	start("later", "10.244.0.4", "proxy")
	want("no container can know it")
}
