package traefik

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// In Traefik the certificates of tls.domains go to one store, from which all routers take theirs. So the names belong
// to no route here either. A router declares them even if it is not served, as that of Traefik's dashboard.

// domains is what the routers declare about certificates that they share.
type domains struct {
	names    state.CertificateNames
	declared []domain
	// relying are the public host names of the TLS routers that name no certificate, by routerKey.
	relying map[string][]string
}

// domain is a name in a router's tls.domains.
type domain struct {
	name, router string // router is a routerKey
	refusal      string // why it is not ordered; empty: it is
	unintended   bool   // Traefik would order it, and the mapping does not ask for another certificate
}

func routerKey(name string, containers []string) string { return fmt.Sprint(name, containers) }

var domainOption = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^tls\.domains\[\d+\]\.(main|sans(\[\d+\])?)$`)
})

// readDomains runs when the routers have their routes.
func (t *translation) readDomains() {
	out := &t.result.domains
	out.names = MappedNames(t.mapping)
	out.relying = map[string][]string{}
	for _, r := range t.routers {
		key := routerKey(r.name, r.containerNames())
		for _, option := range r.options.sorted() {
			if !domainOption().MatchString(option) {
				continue
			}
			for _, name := range list(r.options[option]) {
				d := t.domain(r, name)
				d.router = key
				out.declared = append(out.declared, d)
				if d.refusal == "" {
					out.names.Labelled = append(out.names.Labelled, d.name)
				}
			}
		}
		secure := slices.ContainsFunc(r.listeners, func(l listener) bool { return l.tls })
		if !secure || r.protocol != "http" || r.options["tls.certresolver"] != "" {
			continue
		}
		for _, route := range r.report.Routes {
			if isPublicName(route.Host) && !t.hasCertificate(route.Host) && !slices.Contains(out.relying[key], route.Host) {
				out.relying[key] = append(out.relying[key], route.Host)
			}
		}
	}
}

func (t *translation) hasCertificate(host string) bool {
	names := func(route spec.IngressRoute) bool { return route.Host == host && route.Certificate != "" }
	return slices.ContainsFunc(t.routers, func(r *router) bool { return slices.ContainsFunc(r.report.Routes, names) })
}

func (t *translation) domain(r *router, name string) domain {
	parsed, err := spec.ParseIngressRoute(name)
	if err != nil || parsed.Host == "" || strings.Contains(name, "/") {
		return domain{name: word.Shown(name), refusal: "it is not a host name, write e.g. *.example.com"}
	}
	d := domain{name: parsed.Host}
	resolver := r.options["tls.certresolver"]
	mapped := t.mapping.Find(spec.TraefikCertResolver, resolver)
	switch {
	case !isPublicName(d.name):
		d.refusal = "no public CA issues certificates for such a name"
	case resolver == "":
		d.refusal = "its router has no tls.certresolver"
	case mapped != nil && mapped.Settings.Certificate != spec.CertificateACME:
		d.refusal = "certresolver " + word.Shown(resolver) + " is mapped in traefik_labels"
	case t.mapping.Level < 2:
		d.refusal = "add `level 2` to traefik_labels"
		d.unintended = true
	}
	return d
}

// MappedNames returns the names that a mapping declares by itself. It may be nil.
func MappedNames(mapping *spec.TraefikLabels) state.CertificateNames {
	if mapping == nil {
		return state.CertificateNames{}
	}
	return state.CertificateNames{Mapped: mapping.TLSDomains, KeepLabelled: mapping.Level >= 2}
}

// LabelledNames returns the names of tls.domains that are to be ordered.
func (res *Result) LabelledNames() []string { return res.domains.names.Labelled }

// Certificates is what the cluster has beside one runtime's labels.
type Certificates interface {
	// Names returns the state.CertificateNames of all nodes.
	Names() []string
	// Obstacle returns why such a name cannot get a certificate, and what to do; empty: it can.
	Obstacle(name string) string
	// HasCertificate reports whether a route's setting gives a host name its certificate.
	HasCertificate(host string) bool
}

// WithCertificates returns the routers with what becomes of their tls.domains, and with the certificate of each host
// name that has none of its own.
func (res *Result) WithCertificates(cluster Certificates) []api.TraefikRouter {
	all := slices.Clone(res.domains.declared)
	for _, name := range slices.Concat(res.domains.names.Mapped, cluster.Names()) {
		all = append(all, domain{name: name})
	}
	for i := range all {
		if d := &all[i]; d.refusal == "" {
			d.refusal = cluster.Obstacle(d.name)
			d.unintended = d.refusal != ""
		}
	}
	routers := slices.Clone(res.Routers)
	for i := range routers {
		r := &routers[i]
		key := routerKey(r.Name, r.Containers)
		for _, d := range all {
			if d.router == key {
				r.Certificates = append(r.Certificates, d.describe())
			}
		}
		for _, host := range res.domains.relying[key] {
			if !cluster.HasCertificate(host) {
				r.Certificates = append(r.Certificates, certificateOf(host, all))
			}
		}
	}
	return routers
}

func (d domain) describe() api.TraefikCertificate {
	if d.refusal != "" {
		return api.TraefikCertificate{Name: d.name, Text: "tls.domains is not ordered: " + d.refusal}
	}
	return api.TraefikCertificate{Name: d.name, Text: "tls.domains is ordered by acme, and outlasts this container " +
		"while routes use it; `tls_domains` in traefik_labels needs no container"}
}

func certificateOf(host string, all []domain) api.TraefikCertificate {
	covering := slices.DeleteFunc(slices.Clone(all), func(d domain) bool { return !state.CertificateCovers(d.name, host) })
	if len(covering) == 0 {
		return api.TraefikCertificate{Name: host, Text: "the cluster's CA signs its certificate: for a public one, add " +
			"tls.certresolver to the router, or `tls_domains` to traefik_labels"}
	}
	d := slices.MinFunc(covering, func(a, b domain) int {
		return cmp.Or(first(a.refusal == "", b.refusal == ""), first(a.unintended, b.unintended))
	})
	if d.refusal == "" {
		return api.TraefikCertificate{Name: host, Text: "uses the acme certificate for " + d.name}
	}
	return api.TraefikCertificate{Name: host, Missing: d.unintended,
		Text: fmt.Sprintf("the cluster's CA signs its certificate, because %s of tls.domains is not ordered: %s", d.name, d.refusal)}
}
