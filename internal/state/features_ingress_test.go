package state

import (
	"slices"
	"testing"
	"time"

	"nodenet/spec"
)

// TestFeaturesOfRoutes: the settings of a route that an older node must not ignore.
func TestFeaturesOfRoutes(t *testing.T) {
	for _, tc := range []struct {
		route spec.IngressRoute
		want  []string
	}{
		{spec.IngressRoute{Host: "a.test", Compress: true, Certificate: spec.CertificateACME}, nil},
		{spec.IngressRoute{Host: "*.a.test", Certificate: spec.CertificateACME}, []string{"acme-wildcard"}},
		{spec.IngressRoute{Users: []string{"ann:$2y$05$x"}}, nil},
		{spec.IngressRoute{Users: []string{"ann:$2y$05$x", "bob:$apr1$x$y"}}, []string{"apr1"}},
		{spec.IngressRoute{OddPaths: true}, []string{"odd-paths"}},
		{spec.IngressRoute{RateLimit: spec.RateLimit{Requests: 1, Per: spec.Duration(time.Hour)}}, []string{"rate-limit"}},
		{spec.IngressRoute{RateLimit: spec.RateLimit{Requests: 1, Burst: 1}}, []string{"rate-limit", "rate-burst"}},
		{spec.IngressRoute{CORS: spec.CORS{Vary: true}}, []string{"cors"}},
		{spec.IngressRoute{Redirect: "/x"}, []string{"redirect"}},
		{spec.IngressRoute{AddSlash: true}, []string{"redirect"}},
		{spec.IngressRoute{BackendTLS: true}, []string{"backend-tls"}},
		{spec.IngressRoute{ForwardAuth: spec.AuthService{Service: "sso.default", Path: "/"}}, []string{"forward-auth"}},
	} {
		r := &Record{ID: ID{Kind: KindIngress}, val: &tc.route}
		used := slices.DeleteFunc(features(), func(f Feature) bool { return f.Kind != KindIngress || !f.used(nil, r) })
		if got := featureNames(used); !slices.Equal(got, tc.want) {
			t.Errorf("%+v: %v, want %v", tc.route, got, tc.want)
		}
	}
}
