package traefik

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

type fakeCertificates struct {
	names    []string
	obstacle string
}

func (c fakeCertificates) Names() []string          { return c.names }
func (c fakeCertificates) Obstacle(string) string   { return c.obstacle }
func (fakeCertificates) HasCertificate(string) bool { return false }

func TestDomains(t *testing.T) {
	const dashboard = `[bridge-traefik]
		R.dashboard.rule=Host('traefik.example.com')
		R.dashboard.service=api@internal
		R.dashboard.tls.domains[0].main=Example.com
		R.dashboard.tls.domains[0].sans=*.example.com, *.home.arpa, a/b
		R.dashboard.tls.certresolver=`
	const apps = `
		[photos]
		R.photos.rule=Host('photos.example.com')
		R.photos.tls=true
		R.deep.rule=Host('a.b.example.com')
		R.deep.tls=true
		R.own.rule=Host('own.example.com')
		R.own.tls.certresolver=le`
	const shared, signed = "false uses the acme certificate for *.example.com", "the cluster's CA signs its certificate"
	both := []string{"example.com", "*.example.com"}
	for _, tc := range []struct {
		name, containers string
		level            int
		mapped           []string
		cluster          fakeCertificates
		ordered          []string
		photos           string
	}{
		{name: "a router that is not served", containers: dashboard + "le", level: 2, ordered: both, photos: shared},
		{name: "an upgrade orders nothing", containers: dashboard + "le", level: 1,
			photos: "true " + signed + ", because *.example.com of tls.domains is not ordered: add `level 2`"},
		{name: "without DNS-01", containers: dashboard + "le", level: 2, cluster: fakeCertificates{obstacle: "no acme_dns"},
			ordered: both, photos: "true " + signed + ", because *.example.com of tls.domains is not ordered: no acme_dns"},
		{name: "a mapped resolver", containers: dashboard + "own", level: 2, photos: "false " + signed + ", because"},
		{name: "no resolver", containers: dashboard, level: 2, photos: "false " + signed + ", because"},
		{name: "on another node", level: 1, cluster: fakeCertificates{names: both}, photos: shared},
		{name: "in the mapping", level: 1, mapped: both, photos: shared},
		{name: "nowhere", level: 2, photos: "false " + signed + ": for a public one"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mapping := parseMapping(t)
			mapping.Level = tc.level
			mapping.TLSDomains = tc.mapped
			res := Translate(mapping, parseContainers(tc.containers+apps))
			if got := res.LabelledNames(); !slices.Equal(got, tc.ordered) {
				t.Errorf("ordered %q, want %q", got, tc.ordered)
			}
			notes := map[string]string{}
			for _, r := range res.WithCertificates(tc.cluster) {
				for _, c := range r.Certificates {
					notes[c.Name] = fmt.Sprint(c.Missing, " ", c.Text)
				}
			}
			if !strings.HasPrefix(notes["photos.example.com"], tc.photos) || notes["own.example.com"] != "" ||
				!strings.HasPrefix(notes["a.b.example.com"], "false "+signed+":") {
				t.Errorf("%q, want for photos: %s", notes, tc.photos)
			}
			routes := strings.Join(describe(res), "\n")
			if strings.Contains(routes, "*") || !strings.Contains(routes, "own.example.com photos, certificate acme") {
				t.Errorf("tls.domains has changed the routes:\n%s", routes)
			}
		})
	}
}
