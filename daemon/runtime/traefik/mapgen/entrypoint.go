package mapgen

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/spec"
	"nodenet/spec/word"
)

// internalEntrypoint is for Traefik's own API. It is never a default one.
const internalEntrypoint = "traefik"

func (g *generator) entrypoints(root *node) {
	all := root.each("entrypoints")
	if !slices.ContainsFunc(all, func(e *node) bool { return e.name != internalEntrypoint }) {
		all = append(slices.Clone(all), &node{name: "http", children: []*node{{name: "address", value: ":80"}}})
	}
	chosen := slices.ContainsFunc(all, func(e *node) bool { return e.is("asdefault") })
	var defaults []string
	for _, e := range all {
		if strings.HasSuffix(strings.ToLower(e.text("address")), "/udp") {
			continue
		}
		g.add(g.entrypoint(e))
		if e.name != internalEntrypoint && (e.is("asdefault") || !chosen) &&
			g.Mapping.Find(spec.TraefikEntrypoint, e.name) != nil {
			defaults = append(defaults, e.name)
		}
	}
	switch {
	case len(defaults) == 0:
		g.closeAll("Traefik has no default entrypoint for TCP")
	case len(defaults) < len(g.Mapping.Mappings):
		g.Mapping.DefaultEntrypoints = defaults
	}
}

func (g *generator) entrypoint(e *node) spec.TraefikMapping {
	m := spec.TraefikMapping{Kind: spec.TraefikEntrypoint, Name: e.name}
	if to := e.get("http", "redirections", "entrypoint"); to.text("to") != "" {
		m.Redirect = true
		if to.get("priority") != nil || cmp.Or(to.text("scheme"), "https") != "https" {
			g.note("entrypoint %s redirects all requests to HTTPS, whatever the priority and scheme of its redirection", e.name)
		}
		return m
	}
	ports, whyPrivate := g.exposure(e.text("address"))
	if whyPrivate != "" {
		m.Settings.Private = true
		g.note("entrypoint %s is private, because %s: write public if the internet reaches it", e.name, whyPrivate)
	} else {
		m.Settings.Public = true
		g.note("entrypoint %s is public on all nodes: write private if NAT or a firewall keeps the internet out", e.name)
	}
	hasTLS := e.has("http", "tls")
	m.Settings.AllowHTTP = !hasTLS && !slices.Contains(ports, 443)
	for _, o := range e.get("http").options() {
		inherited := hasTLS && (o.Name == "tls.options" || o.Name == "tls.certresolver")
		if o.Value != "" && (o.Name == "middlewares" || inherited) {
			m.Options = append(m.Options, o)
		}
	}
	if name := unknownOfEntrypoint(e); name != "" {
		m.Options = nil
		m.Closed = unknownOption(name)
	}
	g.noteProxies(e)
	return m
}

// tlsOption matches the options of an entrypoint's http.tls. A flag has the index of a domain in its name.
var tlsOption = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^(options|certresolver|domains(\[\d+\])?)$`)
})

func unknownOfEntrypoint(e *node) string {
	tls := e.get("http", "tls")
	if i := slices.IndexFunc(tls.each(), func(n *node) bool { return !tlsOption().MatchString(n.name) }); i >= 0 {
		return "http.tls." + tls.children[i].name
	}
	if len(e.each("http", "middlewares")) > 0 { // not a plain list
		return "http.middlewares"
	}
	return cmp.Or(
		e.unknown("address allowacmebypass asdefault enablehttp3 forwardedheaders http http2 http3 observability "+
			"proxyprotocol reuseport transport udp"),
		e.get("http").unknown("encodedcharacters encodequerysemicolons maxheaderbytes middlewares redirections "+
			"sanitizepath tls underscoreheadersstrategy"))
}

// noteProxies names what belongs in the node block, or has no counterpart.
func (g *generator) noteProxies(e *node) {
	for _, section := range []string{"forwardedHeaders", "proxyProtocol"} {
		proxies := word.List(items(e.text(section, "trustedips")), 5)
		if e.is(section, "insecure") {
			proxies = "all clients"
		}
		if proxies != "" {
			g.note("entrypoint %s has %s for %s: name your proxies in the Nodefile's trusted_proxy, or allowlists and "+
				"private routes take a proxy for the client", e.name, section, proxies)
		}
	}
	if e.get("http", "encodedcharacters") != nil || e.get("http", "underscoreheadersstrategy") != nil {
		g.note("entrypoint %s filters encoded characters or header names: nodenet applies its own checks instead", e.name)
	}
}

// exposure returns the port of an address with those that the host publishes it on. why is empty if the internet may
// reach it. Other ports than those of the web are often kept from it by NAT, and nodenet would serve them on these.
func (g *generator) exposure(address string) (ports []uint16, why string) {
	host, portText, _ := net.SplitHostPort(strings.TrimSuffix(strings.ToLower(address), "/tcp"))
	port, err := word.Port(portText)
	if err != nil {
		return nil, "its address has no port"
	}
	ports = []uint16{port}
	bindings := g.Published[port]
	if g.HostNetwork {
		bindings = []Binding{{Port: port}}
	}
	why = fmt.Sprintf("the container does not publish port %d", port)
	reached := false
	for _, b := range bindings {
		ports = append(ports, b.Port)
		switch {
		case !mayBePublic(b.Addr):
			why = "it is published on " + b.Addr
		case b.Port != 80 && b.Port != 443:
			why = "the host has it on neither port 80 nor 443"
		default:
			reached = true
		}
	}
	switch {
	case !mayBePublic(host):
		return ports, "it listens on " + host
	case reached:
		return ports, ""
	}
	return ports, why
}

// mayBePublic reports whether the internet may reach a listener on a host, which is empty for all addresses.
func mayBePublic(host string) bool {
	a, err := netip.ParseAddr(host)
	return host == "" || err == nil && (a.IsUnspecified() || spec.IsPublicAddr(a))
}
