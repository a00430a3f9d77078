package ingress

import (
	"net/netip"
	"slices"
	"strings"

	"go4.org/netipx"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec/word"
)

func allowClients(s *settings, key, value string) {
	if ranges, ok := s.parseRanges(key, value); ok {
		s.limitClients(key, ranges)
	}
}

func denyClients(s *settings, key, value string) {
	if ranges, ok := s.parseRanges(key, value); ok {
		ranges.Complement()
		s.limitClients(key, ranges)
	}
}

// parseRanges parses addresses and prefixes. One invalid item closes the routes, as it does in ingress-nginx.
func (s *settings) parseRanges(key, value string) (_ *netipx.IPSetBuilder, ok bool) {
	var ranges netipx.IPSetBuilder
	for _, item := range mirror.ListOf(value) {
		if p, err := netip.ParsePrefix(item); err == nil {
			item = p.Masked().String() // the controllers allow host bits
		}
		p, err := word.PrefixOrAddr(item)
		if err != nil {
			s.close(key, word.Shown(item)+" is no address or prefix", "correct it, as in 192.0.2.0/24,2001:db8::/32")
			return nil, false
		}
		ranges.AddPrefix(p)
	}
	return &ranges, true
}

// limitClients leaves the clients that all annotations so far allow.
func (s *settings) limitClients(key string, allowed *netipx.IPSetBuilder) {
	if s.clients != nil {
		allowed.Intersect(s.clients)
	}
	s.clients, _ = allowed.IPSet() // the prefixes are valid
	if len(s.clients.Ranges()) == 0 {
		s.close(key, "it leaves no client", "list the ranges of its clients, or 0.0.0.0/0,::/0 for all")
	}
}

// clientPrefixes returns the Clients of a route.
func (s *settings) clientPrefixes() []netip.Prefix {
	if s.clients == nil {
		return nil
	}
	prefixes := s.clients.Prefixes()
	if len(prefixes) == 2 && prefixes[0].Bits() == 0 && prefixes[1].Bits() == 0 {
		return nil
	}
	return prefixes
}

// annotationPublicEntryPoints is on an IngressClass, which no namespace can change. It replaces defaultEntryPoints.
const annotationPublicEntryPoints = "nodenet.io/public-entrypoints"

// The entry points that Traefik's chart and k3s publish, on ports 80 and 443.
const (
	entryPointHTTP     = "web"
	entryPointHTTPS    = "websecure"
	defaultEntryPoints = entryPointHTTP + "," + entryPointHTTPS
)

const textOnlyTrusted = "serves only trusted clients"

// entryPoints reads those of a Traefik router. As with its labels, only a name that is known to be public makes a
// public route: another may have had a port or an address that only a LAN reached.
func entryPoints(s *settings, _, value string) {
	names := mirror.ListOf(value)
	if len(names) == 0 { // Traefik uses its default ones
		return
	}
	s.entryPoints = names
	var public []string
	for _, name := range names {
		if slices.Contains(s.publicEntryPoints, name) {
			public = append(public, name)
		}
	}
	if len(public) == 0 && !s.private {
		s.private = true
		s.found.Add(mirror.Notice, textOnlyTrusted+", because no entry point of "+word.Shown(strings.Join(names, ","))+
			" is known to be public", "give it a private IngressClass; if one is public, list it in the annotation "+
			annotationPublicEntryPoints+" of the IngressClass")
	}
	if len(public) > 0 {
		names = public
	}
	if slices.Contains(names, entryPointHTTPS) && !slices.Contains(names, entryPointHTTP) {
		s.httpsOnly = true
	}
}

// certResolver reads an option that turns TLS on. The cluster's ACME account is not for namespaces.
func certResolver(s *settings, key, value string) {
	if value != "" {
		s.httpsOnly = true
		noEffect(s, key, value)
	}
}

// tlsOptions reads the name of a TLSOption. The default one applies without the annotation too.
func tlsOptions(s *settings, key, value string) {
	s.httpsOnly = s.httpsOnly || value != ""
	closes("TLS options, which may require client certificates", orOldController, "default")(s, key, value)
}
