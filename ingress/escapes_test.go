package ingress

import (
	"net/url"
	"testing"

	"nodenet/spec"
)

// An escape does not lead from a protected route to an open one.
func TestEscapesDoNotEvadeARoute(t *testing.T) {
	plan := &Plan{Routes: []Route{{IngressRoute: &spec.IngressRoute{Host: "a.test", Path: "/", Users: []string{"anna:x"}}}}}
	for _, path := range []string{"/public", "/c@t", "/a(b)"} {
		plan.Routes = append(plan.Routes, Route{IngressRoute: &spec.IngressRoute{Host: "a.test", Path: path}})
	}
	s := New(Options{Settings: Settings{HTTPS: 443}})
	s.table.Store(tableOf(plan))
	const refused = "refused: a backend may take the path for that of the protected route a.test"
	for path, want := range map[string]string{
		"/public/x": "", "/public/a%2Fb": "", "/%70ublic/x": "", "/c@t": "", "/a(b)": "", "/other%2Fx": "",
		"/public%2Fx": refused, "/public%2f": refused, "/%2Fpublic": refused, "/c%40t": refused, "/a%28b%29": refused,
	} {
		trace, err := s.Trace(t.Context(), url.Values{"url": {"https://a.test" + path}})
		if err != nil || trace.Problem != want {
			t.Errorf("%s: %+v, %v, want the problem %q", path, trace, err, want)
		}
	}
}
