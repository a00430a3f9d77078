package ingress

import (
	"net/url"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// declared returns a view with routes. Each is "ROUTE [SERVICE]; SETTING ARGUMENTS; …".
func declared(t *testing.T, routes []string, services ...*state.ServiceView) *state.View {
	t.Helper()
	var v state.View
	for _, text := range routes {
		lines := strings.Split(text, "; ")
		key, service, _ := strings.Cut(lines[0], " ")
		r, err := spec.ParseIngressRoute(key)
		if service != "" {
			r, err = spec.ParseIngress(key, service)
		}
		for _, line := range lines[1:] {
			words := strings.Fields(line)
			for _, s := range spec.IngressSettings {
				if s.Name == words[0] && err == nil {
					err = s.Set(&r, words[1:])
				}
			}
		}
		if err != nil || r.Validate() != nil {
			t.Fatalf("%s: %v, %v", text, err, r.Validate())
		}
		v.Ingress = append(v.Ingress, &r)
	}
	return state.NewView(v, nil, services)
}

func traced(t *testing.T, s *Server, target string) *api.IngressTrace {
	t.Helper()
	trace, err := s.Trace(t.Context(), url.Values{"url": {target}})
	if err != nil {
		t.Fatal(err)
	}
	return trace
}
