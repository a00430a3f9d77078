package mapgen

import (
	"cmp"
	"regexp"
	"strings"
	"sync"

	"nodenet/daemon/runtime/traefik"
	"nodenet/spec"
)

// static maps the static configuration, and the files that it names.
func (g *generator) static(root *node) {
	for _, section := range root.each() {
		if root.get(section.name) != section {
			g.closeAll("%s", unknownOption(section.name))
		}
	}
	version := strings.TrimPrefix(g.Labels["org.opencontainers.image.version"], "v") // of the official image
	switch {
	case strings.HasPrefix(version, "2.") || root.text("core", "defaultrulesyntax") == "v2":
		g.Mapping.RuleSyntax = "v2"
	case strings.HasPrefix(version, "3."):
		g.Mapping.RuleSyntax = "v3"
	}
	g.entrypoints(root)
	g.resolvers(root)
	for _, e := range root.each("entrypoints") {
		g.sharedNames(e.text("http", "tls", "certresolver"), e.get("http", "tls"))
	}
	if transport := root.get("serverstransport"); transport != nil {
		g.transport("default", transport)
	}
	providers := root.get("providers")
	for _, p := range providers.each() {
		switch name := strings.ToLower(p.name); {
		case providers.get(name) != p:
			g.closeAll("%s", unknownOption("providers."+p.name))
		case name == "docker", name == "file", name == "precedence", name == "providersthrottleduration", !p.has():
		default:
			g.closeAll("provider %s is not read, and may have routers or TLS options that protect them", p.name)
		}
	}
	g.docker(providers)
	if name := providers.get("file").unknown("directory filename watch debugloggeneratedtemplate"); name != "" {
		g.closeAll("%s", unknownOption("providers.file."+name))
	}
	g.dynamic(g.readDynamic(providers.get("file")))
}

func (g *generator) docker(providers *node) {
	if !providers.has("docker") {
		g.closeAll("Traefik has no provider docker, so it ignores labels")
		return
	}
	docker := providers.get("docker")
	if name := docker.unknown("allowemptyservices constraints defaultrule endpoint exposedbydefault httpclienttimeout " +
		"network password swarmmode swarmmoderefreshseconds tls usebindportip username watch"); name != "" {
		g.closeAll("%s", unknownOption("providers.docker."+name))
	}
	if docker.is("swarmmode") {
		g.closeAll("Traefik reads the labels of Swarm's services, not those of containers")
	}
	if docker.get("exposedbydefault") == nil || docker.is("exposedbydefault") {
		g.Mapping.ExposedByDefault = true
		g.note("Traefik also serves containers without any of its labels: add traefik.enable=true to those that you need")
	}
	if network := docker.text("network"); keeps(&spec.TraefikLabels{Network: network}) {
		g.Mapping.Network = network
	}
	constraints := strings.TrimSpace(oneLine(docker.text("constraints")))
	if _, err := traefik.Matches(constraints, nil); err != nil || !keeps(&spec.TraefikLabels{Constraints: constraints}) {
		g.closeAll("providers.docker.constraints cannot be evaluated")
	} else {
		g.Mapping.Constraints = constraints
	}
	g.Mapping.DefaultHost = defaultHost(cmp.Or(docker.text("defaultrule"), "Host(`{{ normalize .Name }}`)"))
	if g.Mapping.DefaultHost == "" {
		g.note("providers.docker.defaultRule has no default_host that means the same: give each router a rule")
	}
}

// oneLine keeps the length of a rule, which is its priority.
func oneLine(s string) string { return strings.NewReplacer("\n", " ", "\r", " ", "\t", " ").Replace(s) }

var (
	hostRule = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("^Host\\([`\"](.*)[`\"]\\)$") })
	action   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\{\{-?\s*(.*?)\s*-?\}\}`) })
)

// placeholders are those of default_host, by the action of a template without its brackets, quotes and normalize.
var placeholders = map[string]string{
	".Name":              "{name}",
	"trimPrefix / .Name": "{name}",
	".ContainerName":     "{container}",
	"index .Labels com.docker.compose.service": "{service}",
}

// defaultHost returns the pattern for the template of a default rule, or "".
func defaultHost(rule string) string {
	match := hostRule().FindStringSubmatch(strings.TrimSpace(rule))
	if match == nil {
		return ""
	}
	plain := strings.NewReplacer("normalize", "", "|", "", "(", "", ")", "", `"`, "", "`", "")
	pattern := action().ReplaceAllStringFunc(match[1], func(text string) string {
		words := strings.Fields(plain.Replace(action().FindStringSubmatch(text)[1]))
		return cmp.Or(placeholders[strings.Join(words, " ")], text)
	})
	if !keeps(&spec.TraefikLabels{DefaultHost: pattern}) {
		return ""
	}
	return pattern
}

// transport maps a serversTransport. Its protections are for HTTPS services only.
func (g *generator) transport(name string, n *node) {
	m := spec.TraefikMapping{Kind: spec.TraefikTransport, Name: name}
	m.Settings.BackendInsecure = n.is("insecureskipverify")
	m.Settings.BackendName = strings.ToLower(n.text("servername"))
	switch option := n.unknown("disablehttp2 forwardingtimeouts insecureskipverify maxidleconnsperhost rootcas servername"); {
	case option != "":
		m.Closed = "option " + option + " is not supported"
	case n.text("rootcas") != "" && !m.Settings.BackendInsecure:
		m.Closed = "its rootCAs are files of Traefik: copy them to every node, and write backend_ca in place of this line"
	}
	if m.Validate() != nil {
		m.Settings.BackendName = ""
		m.Closed = "its serverName is no host name"
	}
	g.add(m)
}
