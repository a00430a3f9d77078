package traefik

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// dice draws the parts of a site.
type dice struct{ *rand.Rand }

func (d dice) percent(n int) bool { return d.IntN(100) < n }

func (d dice) pick(list ...string) string { return list[d.IntN(len(list))] }

// sitesPerStatic is how many consecutive seeds share Traefik's own configuration, and so its process.
const sitesPerStatic = 25

// generate returns the site of a seed as a txtar file.
func generate(seed uint64) string {
	s := drawStatic(dice{rand.New(rand.NewPCG(seed/sitesPerStatic, 1))})
	d := dice{rand.New(rand.NewPCG(seed, 2))}
	containers := drawContainers(d, s)
	return fmt.Sprintf("Seed %d.\n-- arguments --\n%s\n-- traefik.yml --\n%s\n-- Nodefile --\n%s\n-- containers --\n%s"+
		"-- requests --\n%s", seed, s.arguments(), s.file(), s.mapping(1+d.IntN(2)), containers, drawRequests(d, containers))
}

// static is Traefik's own configuration.
type static struct {
	entrypoints        []staticEntrypoint
	clientCertificates bool // in the default TLS options
	version2           bool // is the default syntax of rules
	exposedByDefault   bool
	defaultRule        bool
}

type staticEntrypoint struct {
	entrypoint
	name       string
	tls        bool // http.tls: routers without a label for TLS get it too
	redirects  bool
	asDefault  bool
	middleware string
}

func drawStatic(d dice) *static {
	s := &static{clientCertificates: d.percent(12), version2: d.percent(25), exposedByDefault: d.percent(30),
		defaultRule: d.percent(30)}
	s.entrypoints = []staticEntrypoint{
		{entrypoint: entrypoints[0], name: "web", redirects: d.percent(40), asDefault: d.percent(8)},
		{entrypoint: entrypoints[1], name: "websecure", asDefault: d.percent(25)},
	}
	if d.percent(40) {
		s.entrypoints = append(s.entrypoints, staticEntrypoint{entrypoint: entrypoints[2+min(d.IntN(3), 1)], name: "lan"})
	}
	for i := range s.entrypoints {
		e := &s.entrypoints[i]
		e.tls = e.scheme == "https" && d.percent(50)
		if !e.redirects && d.percent(15) {
			e.middleware = d.pick("office@file", "staff@file", "nosniff@file")
		}
	}
	return s
}

func (s *static) arguments() string {
	lines := []string{fmt.Sprint("--providers.docker.exposedbydefault=", s.exposedByDefault)}
	add := func(wanted bool, format string, args ...any) {
		if wanted {
			lines = append(lines, fmt.Sprintf(format, args...))
		}
	}
	add(s.version2, "--core.defaultrulesyntax=v2")
	add(s.defaultRule, "--providers.docker.defaultrule=Host(`{{.Name}}.example.com`)")
	for _, e := range s.entrypoints {
		lines = append(lines, fmt.Sprintf("--entrypoints.%s.address=%s:%d", e.name, traefikAddr(0), e.port))
		add(e.tls, "--entrypoints.%s.http.tls=true", e.name)
		add(e.redirects, "--entrypoints.%s.http.redirections.entrypoint.to=websecure", e.name)
		add(e.asDefault, "--entrypoints.%s.asdefault=true", e.name)
		add(e.middleware != "", "--entrypoints.%s.http.middlewares=%s", e.name, e.middleware)
	}
	return strings.Join(lines, "\n")
}

// Users with the password sesame. The hash is apr1, which takes a tenth of the time of the cheapest bcrypt.
const (
	anna = "anna:$apr1$nodenet1$ZGo8PETmkizLZbLqupbOn0"
	bert = "bert:$apr1$nodenet1$ZGo8PETmkizLZbLqupbOn0"
)

func (s *static) file() string {
	const required = "{clientAuth: {caFiles: [cert.pem], clientAuthType: RequireAndVerifyClientCert}}"
	text := `http:
  middlewares:
    office: {ipAllowList: {sourceRange: [127.0.9.0/24]}}
    staff: {basicAuth: {users: ["` + anna + `"]}}
    nosniff: {headers: {contentTypeNosniff: true}}
    unmapped: {basicAuth: {users: ["` + anna + `"]}}
tls:
  options:
    modern: {minVersion: VersionTLS12}
    mtls: ` + required
	if s.clientCertificates {
		text += "\n    default: " + required
	}
	return text
}

// nobody is the only client of TLS options that want a certificate.
const nobody = "192.0.2.255"

// mapping returns what docs/guides/traefik.md tells an operator to write for the configuration.
func (s *static) mapping(level int) string {
	settings := map[string]string{"office@file": "client 127.0.9.0/24", "staff@file": "user " + anna,
		"nosniff@file": "response_header X-Content-Type-Options nosniff"}
	lines := []string{fmt.Sprint("level ", level), "tls_options modern@file"}
	block := func(head, setting string) {
		if setting != "" {
			head += " {\n        " + setting + "\n    }"
		}
		lines = append(lines, head)
	}
	for name, setting := range settings {
		block("middleware "+name, setting)
	}
	slices.Sort(lines)
	for _, e := range s.entrypoints {
		access := map[bool]string{false: " public", true: " private"}[e.private]
		if e.redirects {
			access = " redirect"
		} else if e.scheme == "http" {
			access += " http"
		}
		block("entrypoint "+e.name+access, settings[e.middleware])
		if e.asDefault {
			lines = append(lines, "default_entrypoints "+e.name)
		}
	}
	if s.clientCertificates {
		block("tls_options default", "client "+nobody)
	}
	lines = append(lines, "rule_syntax "+map[bool]string{false: "v3", true: "v2"}[s.version2])
	if s.exposedByDefault {
		lines = append(lines, "exposed_by_default")
	}
	if s.defaultRule {
		lines = append(lines, "default_host {name}.example.com")
	}
	return "traefik_labels {\n    " + strings.Join(lines, "\n    ") + "\n}"
}

// The clients: one in no allowlist, two in the office, and a trusted one.
var clients = []string{"127.0.7.1", "127.0.9.1", "127.0.9.200", "127.0.8.1"}

const requestsPerSite = 40

// drawRequests returns requests near the hosts and paths that the labels name.
func drawRequests(d dice, labels string) (lines string) {
	near := func(all ...string) (list []string) {
		for _, item := range all {
			list = append(list, item)
			if strings.Contains(labels, item) {
				list = append(list, item, item, item, item)
			}
		}
		return list
	}
	names := near("a.example.com", "b.example.com", "www.a.example.com", "app.example.com")
	names = append(names, "a.example.com", "a.example.com", "a.example.com", "other.example.org")
	prefixes := near("/admin", "/api", "/api/v1", "/pub", "/old", "/u/7", "/c@t")
	from := []string{clients[0], d.pick(clients[1:3]...), clients[3]}
	for range requestsPerSite {
		scheme := d.pick("http", "https", "https")
		host := d.pick(names...)
		path := d.pick(prefixes...) + d.pick("", "", "/", "/x", "/x", "x", "/7", "/x.php", "/x?a=b")
		if d.percent(15) {
			path = d.pick("/", "/x", "/?a=b")
		}
		sni := ""
		switch n := d.IntN(100); {
		case n < 25:
			path = misspellPath(d, path, d.pick(prefixes...))
		case n < 32:
			host = d.pick(strings.ToUpper(host), host+".", host+":443", host+":80", host+".:8443", host+":")
		case n < 37 && scheme == "https":
			sni = " sni=" + d.pick(names...)
		}
		lines += scheme + "://" + host + path + d.pick("", "", "", " anna:sesame", " anna:sesame", " bert:sesame", " anna:wrong") +
			" from=" + d.pick(from[0], from[0], from[1], from[2]) + sni + "\n"
	}
	return lines
}

// misspellPath returns a path that a proxy or a backend might take for the given one. other is a further prefix.
func misspellPath(d dice, path, other string) string {
	if path == "/" || strings.HasPrefix(path, "/?") {
		return d.pick("//", "/.", "/%2e", "/%2F", "/;x")
	}
	last := strings.LastIndexByte(path, '/')
	inner := func(slash string) string { return path[:max(last, 1)] + slash + path[last+1:] }
	return d.pick(
		fmt.Sprintf("/%%%02x%s", path[1], path[2:]), strings.ReplaceAll(path, "@", "%40"), "/"+strings.ToUpper(path[1:2])+path[2:],
		inner("%2F"), inner("%2f"), inner("%252F"), inner("%5C"), inner("//"), inner("/./"), inner("/%2e/"), inner(";x/"),
		inner("%3Bx/"), inner("%20/"), "/"+path, "/%2F"+path[1:], other+"%2F"+path[1:],
		other+"/.."+path, other+"/%2e%2e"+path, other+"/..%2F"+path[1:], other+"/..;"+path, other+".."+path)
}
