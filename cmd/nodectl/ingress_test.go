package main

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

func TestIngressAddNamesLostProtections(t *testing.T) {
	was := api.IngressRoute{IngressRoute: spec.IngressRoute{
		Host: "a.test", Path: "/", Users: []string{"anna"}, Clients: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")},
		ForwardAuth: spec.AuthService{Service: "sso.default", Path: "/"},
	}}
	d := newFakeDaemon(t, map[string]any{"GET " + api.PathIngress: []api.IngressRoute{was}, "POST " + api.PathIngress: was})
	for args, want := range map[string]string{
		"a.test web --max-upload 200":                       "protected by --client, --user, --forward-auth:",
		"a.test web --client 192.0.2.1 --forward-auth sso/": "protected by --user:",
		"b.test web": "",
	} {
		code, _, stderr := d.call(strings.Fields("ingress add " + args)...)
		if code != 0 || (stderr == "") != (want == "") || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit status %d, diagnostics %q, want %q", args, code, stderr, want)
		}
	}
}

func TestIngressTraceRows(t *testing.T) {
	d := newFakeDaemon(t, map[string]any{"GET " + api.PathWebTrace: api.IngressTrace{
		Clients: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, Users: []string{"anna"}, MaxUploadMB: 2,
		CertificateFault: "swapped",
	}})
	_, out, _ := d.call("ingress", "trace", "a.test")
	if got := strings.Join(strings.Fields(out), " "); got != "tls swapped client 192.0.2.0/24 user anna max_upload 2 MB" {
		t.Error(got)
	}
}
