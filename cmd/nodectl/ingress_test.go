package main

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

func TestIngressListNamesRestrictions(t *testing.T) {
	route := api.IngressRoute{IngressRoute: spec.IngressRoute{Host: "a.test", Path: "/", Service: "web.default"},
		Access: api.AccessRestricted, Restrictions: []string{"client", "user"}}
	d := newFakeDaemon(t, map[string]any{"GET " + api.PathIngress: []api.IngressRoute{route}})
	if _, out, _ := d.call("ingress", "ls"); !strings.HasSuffix(out, " restricted by client, user\n") {
		t.Error(out)
	}
}

func TestDiffMarksProtections(t *testing.T) {
	got := diffText(api.Applied{
		Changes: []api.ObjectChange{
			{Kind: "ingress", Name: "a.test", Before: "ingress a.test web {\n    user x\n}\n", After: "ingress a.test web\n"},
			{Kind: "ingress", Name: "b.test/x", After: "ingress b.test/x web\n"},
			{Kind: "policy", Name: "p.a", Before: "policy p.a {\n    deny egress\n}\n"},
		},
		Lapses: []api.Lapse{
			{Kind: "ingress", Name: "a.test", Settings: []string{"user"}},
			{Kind: "ingress", Name: "b.test/x", Settings: []string{"private", "client"}},
			{Kind: "policy", Name: "p.a", Settings: []string{"egress"}},
		}})
	want := `- ingress a.test web {
-     user x  # drops protection: user
- }
+ ingress a.test web
+ ingress b.test/x web  # drops protection: private, client
- policy p.a {
-     deny egress  # drops protection: egress
- }
`
	if got != want {
		t.Error(got)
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
