package webroutes

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// A command refuses a wildcard in a path, but removes a stored one. In a label it means all below the path.
func TestWildcardPath(t *testing.T) {
	env := fake.New(t)
	c := New(env.Env)
	r := spec.IngressRoute{Host: "a.test", Path: "/admin/*", Service: "web.default"}
	if _, err := c.Add(t.Context(), r); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "write a.test/admin;") {
		t.Errorf("add: %v", err)
	}
	env.Put(state.Put(state.Cluster, state.KindIngress, r.Key(), r))
	if err := c.Remove(t.Context(), "a.test/admin/*"); err != nil {
		t.Errorf("remove: %v", err)
	}
	routes, err := labelled("", map[string]string{"nodenet.io/service": "web", "nodenet.io/ingress": "a.test/*"})
	if err != nil || len(routes) != 1 || !routes[0].Covers("/index.html") {
		t.Errorf("label: %+v, %v", routes, err)
	}
}

func TestMisspeltRestrictionDeclaresNoRoute(t *testing.T) {
	routes, err := labelled("", map[string]string{"nodenet.io/service": "web", "nodenet.io/ingress": "a.test",
		"nodenet.io/ingres-client": "192.0.2.0/24"})
	if len(routes) > 0 || err == nil || !strings.Contains(err.Error(), "did you mean nodenet.io/ingress-client?") {
		t.Errorf("%+v, %v", routes, err)
	}
}
