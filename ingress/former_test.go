package ingress

import (
	"testing"

	"nodenet/spec"
)

// TestFormerCertificate: while its container is down, a name has the certificate that it had before.
func TestFormerCertificate(t *testing.T) {
	r := func(host, path, certificate string) *spec.IngressRoute {
		return &spec.IngressRoute{Host: host, Path: path, Certificate: certificate, Source: spec.FromLabel}
	}
	for _, tc := range []struct {
		name            string
		present, former *spec.IngressRoute
		want            string
	}{
		{"alone", r("b.test", "/", ""), r("a.test", "/", "acme"), "a.test acme"},
		{"of the cluster", r("", "/", ""), r("a.test", "/", ""), "a.test "},
		{"wildcard", r("", "/", ""), r("*.test", "/", "acme"), "*.test acme"},
		{"beside another path", r("a.test", "/x", ""), r("a.test", "/", "acme"), "a.test acme"},
		{"below a wildcard", r("*.test", "/", ""), r("a.test", "/", "acme"), "a.test acme"},
		{"a wildcard's", r("*.test", "/", "acme"), r("a.test", "/", ""), "*.test acme"},
		{"replaced", r("a.test", "/", ""), r("a.test", "/", "acme"), "a.test "},
		{"a name without a route", r("a.test", "/", ""), r("a.test", "", "acme"), "a.test acme"},
		{"a wildcard without a route", r("a.test", "/", ""), r("*.test", "", "acme"), "*.test acme"},
		{"its own before that", r("a.test", "/", "/a.pem"), r("*.test", "", "acme"), "a.test /a.pem"},
		{"another one is named", r("a.test", "/x", "/a.pem"), r("a.test", "/", "acme"), "a.test /a.pem"},
	} {
		got := tableOf(&Plan{Routes: []Route{{IngressRoute: tc.present}}, Former: []*spec.IngressRoute{tc.former}}).named("a.test")
		if got == nil || got.Host+" "+got.Certificate != tc.want {
			t.Errorf("%s: %+v, want %q", tc.name, got, tc.want)
		}
	}
}
