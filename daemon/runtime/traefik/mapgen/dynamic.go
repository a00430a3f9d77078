package mapgen

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/daemon/runtime/traefik"
	"nodenet/spec"
)

const ofFile = "@file"

// dynamicSections has the known keys of the sections that may hold a protection. Traefik ignores other top-level keys,
// so one file may have its static configuration too.
var dynamicSections = [][2]string{
	{"http", "middlewares routers serverstransports services"},
	{"tcp", "middlewares routers serverstransports services"},
	{"tls", "certificates options stores"},
}

// dynamic maps the files of the file provider.
func (g *generator) dynamic(files []*node) {
	for _, file := range files {
		for _, section := range dynamicSections {
			spellings := slices.DeleteFunc(slices.Clone(file.each()),
				func(n *node) bool { return !strings.EqualFold(n.name, section[0]) })
			if name := file.get(section[0]).unknown(section[1]); name != "" {
				g.closeAll("%s", unknownOption(section[0]+"."+name))
			} else if len(spellings) > 1 {
				g.closeAll("%s", unknownOption(section[0]))
			}
		}
		g.certificates(file.get("tls"))
	}
	// A mapping has one name for the middlewares of both protocols.
	for _, d := range definitions(files, "middlewares", "http", "tcp") {
		g.middleware(d.name+ofFile, qualified(d.options(), "chain.middlewares"), d.conflict)
	}
	for _, d := range definitions(files, "serverstransports", "http") {
		if d.conflict != "" {
			g.add(spec.TraefikMapping{Kind: spec.TraefikTransport, Name: d.name + ofFile, Closed: d.conflict})
		} else {
			g.transport(d.name+ofFile, d.node)
		}
	}
	for _, d := range definitions(files, "options", "tls") {
		g.tlsOptions(d)
	}
	for _, d := range definitions(files, "routers", "http") {
		g.fileRouter(d)
	}
	for _, d := range definitions(files, "routers", "tcp") {
		g.tcpRouter(d)
	}
	for _, d := range definitions(files, "routers", "udp") {
		g.note("UDP router %s ends with Traefik: publish its port instead", d.name+ofFile)
	}
}

// definition is a named object of the file provider.
type definition struct {
	*node
	conflict string // why it is closed; empty: all definitions of the name are the same
}

// definitions returns the objects of a section. Of several with one name Traefik's versions take different ones.
func definitions(files []*node, section string, protocols ...string) (list []definition) {
	for _, protocol := range protocols {
		for _, file := range files {
			for _, n := range file.each(protocol, section) {
				i := slices.IndexFunc(list, func(d definition) bool { return d.name == n.name })
				if i < 0 {
					list = append(list, definition{node: n})
				} else if !reflect.DeepEqual(list[i].options(), n.options()) {
					list[i].conflict = "Traefik's files have different definitions of it"
				}
			}
		}
	}
	return list
}

// qualified adds the provider to the names in some options, since a name without one is Docker's in a mapping.
func qualified(options []spec.TraefikOption, names ...string) []spec.TraefikOption {
	for i, o := range options {
		if !slices.Contains(names, o.Name) || o.Name == "tls.options" && o.Value == "default" {
			continue
		}
		list := items(o.Value)
		for j, name := range list {
			if !strings.Contains(name, "@") {
				list[j] += ofFile
			}
		}
		options[i].Value = strings.Join(list, ",")
	}
	return options
}

// middleware maps one with Traefik's options. A reason closes it.
func (g *generator) middleware(name string, options []spec.TraefikOption, reason string) {
	m := spec.TraefikMapping{Kind: spec.TraefikMiddleware, Name: name, Closed: reason}
	for _, o := range options {
		if kind, _, _ := strings.Cut(o.Name, "."); !traefik.HasMiddlewareType(kind) {
			m.Closed = cmp.Or(m.Closed, "its type "+kind+" is not supported")
		}
		// An empty list of headers is no option.
		if o.Value != "true" || !headerList().MatchString(o.Name) {
			m.Options = append(m.Options, spec.TraefikOption{Name: o.Name, Value: strings.TrimSpace(oneLine(o.Value))})
		}
	}
	if len(m.Options) == 0 {
		m.Closed = cmp.Or(m.Closed, "it has no type")
	}
	if err := g.inlineUsers(&m); err != nil {
		m.Closed = cmp.Or(m.Closed, err.Error())
	}
	if m.Closed != "" {
		m.Options = nil
	}
	g.add(m)
}

var headerList = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^headers\.(custom(request|response)|sslproxy)headers$`)
})

const (
	users     = "basicauth.users"
	usersFile = "basicauth.usersfile"
)

// inlineUsers replaces a usersFile with its users. Any label can name any file, so only lines of htpasswd are taken, and
// errors quote none.
func (g *generator) inlineUsers(m *spec.TraefikMapping) error {
	name := m.Option(usersFile)
	if name == "" {
		return nil
	}
	data, err := g.Files.ReadFile(g.abs(name))
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	var all []string
	for i, line := range strings.Split(string(data), "\n") {
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		route := spec.IngressRoute{Path: "/", Service: "any.default", Users: []string{line}}
		if route.Validate() != nil || strings.Contains(line, ",") {
			return fmt.Errorf("line %d of %s is not NAME:HASH with bcrypt or apr1", i+1, name)
		}
		all = append(all, line)
	}
	g.Sources = append(g.Sources, g.abs(name))
	all = lastOfEach(append(all, items(m.Option(users))...))
	m.Options = slices.DeleteFunc(m.Options, func(o spec.TraefikOption) bool { return o.Name == users || o.Name == usersFile })
	m.Options = append(m.Options, spec.TraefikOption{Name: users, Value: strings.Join(all, ",")})
	return nil
}

// lastOfEach keeps the last password of each user, as Traefik does.
func lastOfEach(lines []string) (kept []string) {
	for _, line := range lines {
		name, _, _ := strings.Cut(line, ":")
		kept = slices.DeleteFunc(kept, func(earlier string) bool { return strings.HasPrefix(earlier, name+":") })
		kept = append(kept, line)
	}
	return kept
}

func (g *generator) tlsOptions(d definition) {
	m := spec.TraefikMapping{Kind: spec.TraefikTLSOptions, Name: d.name + ofFile, Closed: d.conflict}
	if d.name == "default" {
		m.Name = d.name
	}
	auth := d.get("clientauth")
	unknown := cmp.Or(auth.unknown("cafiles clientauthtype"), d.unknown("alpnprotocols ciphersuites clientauth "+
		"curvepreferences disablesessiontickets maxversion minversion preferserverciphersuites snistrict"))
	switch kind := auth.text("clientauthtype"); {
	case unknown != "":
		m.Closed = unknownOption(unknown)
	case kind == "NoClientCert", kind == "RequestClientCert": // these reject nobody
	case kind != "" || auth.get("cafiles") != nil:
		m.Closed = "it checks client certificates, which nodenet cannot"
	}
	if m.Closed == "" {
		g.note("tls_options %s: nodenet uses its own TLS versions and ciphers, and has no sniStrict", m.Name)
	}
	g.add(m)
}

// fileRouter maps a router. Even if it cannot be served, it keeps its requests from a broader router in labels.
func (g *generator) fileRouter(d definition) {
	name := d.name + ofFile
	if d.conflict != "" {
		g.closeAll("router %s: %s", name, d.conflict)
		return
	}
	options := qualified(d.options(), "middlewares", "service", "tls.options")
	if d.text("rule") == "" {
		g.note("router %s has no rule, and is left out", name)
		return
	}
	g.router(name, options)
	if service := d.text("service"); !strings.HasSuffix(service, "@docker") && service != "noop@internal" {
		g.note("the service of router %s ends with Traefik: if you need it, declare an ingress route with the same "+
			"login and allowlist, then remove the router from the mapping", name)
	}
}

func (g *generator) router(name string, options []spec.TraefikOption) {
	m := spec.TraefikMapping{Kind: spec.TraefikRouter, Name: name}
	for _, o := range options {
		m.Options = append(m.Options, spec.TraefikOption{Name: o.Name, Value: strings.TrimSpace(oneLine(o.Value))})
		// Without a priority the length of the rule counts, with the line break that YAML may add.
		hasPriority := slices.ContainsFunc(options, func(o spec.TraefikOption) bool { return o.Name == "priority" })
		if o.Name == "rule" && o.Value != strings.TrimSpace(o.Value) && !hasPriority {
			m.Options = append(m.Options, spec.TraefikOption{Name: "priority", Value: fmt.Sprint(len(o.Value))})
		}
	}
	g.add(m)
}

// tcpRouter closes all routes if a router takes connections for a name of the labels, since a mapping has no such router.
func (g *generator) tcpRouter(d definition) {
	if other := g.sharesHost(d.text("rule")); other != "" {
		g.closeAll("TCP router %s has a host name of router %s, and may protect it", d.name+ofFile, other)
		return
	}
	g.note("TCP router %s ends with Traefik: publish its port, or declare a route with pass_through", d.name+ofFile)
}
