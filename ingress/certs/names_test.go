package certs

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/ingress/certs/dns01"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/knot"
	"nodenet/test/harness/pebble"
)

func (o *orders) labelled(host, certificate string) *spec.IngressRoute {
	r := spec.IngressRoute{Host: host, Path: "/", Service: "web.default", Source: spec.FromLabel, Certificate: certificate}
	o.env.Put(state.Put(state.Owner, state.KindIngress, r.Key(), r))
	return &r
}

// want makes both nodes want names, since they share an ID.
func (o *orders) want(names state.CertificateNames) {
	o.c.Wanted = func() state.CertificateNames { return names }
	o.other.Wanted = o.c.Wanted
}

// wantServed checks the name in the ACME certificate that the node which does not order has for a route.
func (o *orders) wantServed(t *testing.T, r *spec.IngressRoute, name string) {
	t.Helper()
	wantFault(t, o.other, "")
	cert, err := o.other.Get(t.Context(), r, netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	if leaf := cert.Leaf; !slices.Equal(leaf.DNSNames, []string{name}) || !strings.HasPrefix(leaf.Issuer.CommonName, "Pebble") {
		t.Errorf("%s has a certificate for %s from %s, want %s", r.Host, leaf.DNSNames, leaf.Issuer, name)
	}
}

func (o *orders) offered() (routes []*spec.IngressRoute, names []string) {
	all, _ := o.other.FormerRoutes()
	for _, r := range all {
		if r.Path == "" {
			routes = append(routes, r)
			names = append(names, r.Host)
		}
	}
	return routes, names
}

// TestNamesWithoutDNS: a wildcard waits, and host names get the certificates that they would get without it.
func TestNamesWithoutDNS(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	o.want(state.CertificateNames{Labelled: []string{"*.example.com", "example.com", "elsewhere.example.org"}})
	own := o.labelled("own.example.com", spec.CertificateACME)
	o.labelled("example.com", "")
	o.pass(t, 0)
	o.wantIssued(t, 2)
	o.wantServed(t, own, "own.example.com")
	routes, names := o.offered()
	if !slices.Equal(names, []string{"example.com"}) {
		t.Fatalf("the ingress gets %q", names)
	}
	o.wantServed(t, routes[0], "example.com")
	if got := o.other.Obstacle("*.example.com"); !strings.Contains(got, "acme_dns example.com") {
		t.Errorf("the wildcard's obstacle: %q", got)
	}
}

// TestSharedWildcard: it is ordered without a route of its own, spares further orders, and outlasts its container.
func TestSharedWildcard(t *testing.T) {
	server := knot.Start(t, "_acme-challenge TXT other")
	o := newOrders(t, pebble.Options{NameServer: server.Addr})
	o.c.DNS = dns01.New([]config.ACMEDNS{{Domain: "example.com", Server: server.Addr, Key: server.KeyFile,
		Check: []string{server.Addr}}}, t.TempDir())
	old := o.labelled("old.example.com", spec.CertificateACME)
	o.pass(t, 0)
	o.wantIssued(t, 1)

	o.want(state.CertificateNames{Labelled: []string{"*.example.com", "covered.example.com"}, KeepLabelled: true})
	o.labelled("photos.example.com", "")
	fresh := o.labelled("fresh.example.com", spec.CertificateACME)
	deep := o.labelled("a.b.example.com", spec.CertificateACME) // traefik/traefik#3801
	o.pass(t, 0)
	o.wantIssued(t, 3)
	o.wantServed(t, old, "old.example.com")
	o.wantServed(t, fresh, "*.example.com") // traefik/traefik#4759
	o.wantServed(t, deep, "a.b.example.com")
	list, _ := o.other.List(t.Context())
	if last := list[len(list)-1]; last.Host != "photos.example.com" || !strings.HasPrefix(last.Issuer, "Pebble") {
		t.Errorf("listed: %+v", last)
	}

	o.want(state.CertificateNames{KeepLabelled: true})
	o.restart()
	o.pass(t, time.Minute)
	routes, names := o.offered()
	if !slices.Equal(o.c.Names(), []string{"*.example.com"}) || !slices.Equal(names, o.c.Names()) {
		t.Fatalf("without the container: %q, and the ingress gets %q", o.c.Names(), names)
	}
	o.wantServed(t, routes[0], "*.example.com")
	if again, _ := o.offered(); again[0] != routes[0] {
		t.Error("each call would make a new plan")
	}
	if hosts := o.c.publicHosts(o.env.View()); !slices.Contains(hosts, "*.example.com") {
		t.Errorf("only %q are renewed", hosts)
	}

	o.want(state.CertificateNames{})
	o.pass(t, 0)
	o.wantServed(t, fresh, "fresh.example.com")
	if names := o.c.Names(); len(names) > 0 {
		t.Errorf("without the opt-in: %q", names)
	}
}
