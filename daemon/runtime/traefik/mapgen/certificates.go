package mapgen

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/spec"
	"nodenet/spec/word"
)

// resolvers leaves those for Let's Encrypt unmapped. Names that another CA has signed must not get into its public log.
func (g *generator) resolvers(root *node) {
	for _, r := range root.each("certificatesresolvers") {
		server := r.text("acme", "caserver")
		switch {
		case r.get("acme") == nil || server != "" && !strings.HasPrefix(server, "https://acme-v02.api.letsencrypt.org/"):
			g.add(spec.TraefikMapping{Kind: spec.TraefikCertResolver, Name: r.name})
			g.note("certresolver %s does not use Let's Encrypt's production CA, so the cluster's CA takes its place: for "+
				"ACME, remove its line", r.name)
		case r.has("acme", "dnschallenge"):
			g.note("certresolver %s uses DNS-01: set that up in nodenet, since its credentials are not copied", r.name)
		}
	}
}

// certificates reads the section tls of a file.
func (g *generator) certificates(tls *node) {
	const fix = "copy them to every node, and add `certificate FILE KEYFILE` to the entrypoint, or the cluster's CA signs"
	if len(tls.each("certificates")) > 0 {
		g.note("tls.certificates are not copied: " + fix)
	}
	for _, store := range tls.each("stores") {
		if store.get("defaultcertificate") != nil {
			g.note("the files of the default certificate are not copied: " + fix)
		}
		g.sharedNames(store.text("defaultgeneratedcert", "resolver"), store.get("defaultgeneratedcert"))
	}
}

// domainOption matches the options with names. Flags write domains[0].main, and variables domains.0.main.
var domainOption = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^domains?(\[\d+\]|\.\d+)?\.(main|sans(\[\d+\])?)$`)
})

// sharedNames reads the domains of a section, whose certificates serve all routers in Traefik. The resolvers are mapped.
func (g *generator) sharedNames(resolver string, section *node) {
	if resolver == "" || g.Mapping.Find(spec.TraefikCertResolver, resolver) != nil {
		return
	}
	for _, o := range section.options() {
		if !domainOption().MatchString(o.Name) {
			continue
		}
		for _, name := range items(strings.ToLower(o.Value)) {
			g.sharedName(name)
		}
	}
}

func (g *generator) sharedName(name string) {
	switch {
	case slices.Contains(g.Mapping.TLSDomains, name):
	case keeps(&spec.TraefikLabels{TLSDomains: []string{name}}):
		g.Mapping.TLSDomains = append(g.Mapping.TLSDomains, name)
	default:
		g.note("the certificate for %s is not ordered, since it is no public name", word.Shown(name))
	}
}
