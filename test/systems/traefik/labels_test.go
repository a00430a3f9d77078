package traefik

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// generatedContainers are those of each generated site, so that they start once. The first one has the address in sso.
const generatedContainers = "[login] 9091\n[app] 80 8080\n[api] 8080 80\n[web] 80 8080\n"

// middlewares has the definitions that a name may get: lines of options. A comma separates the items of a list.
var middlewares = map[string][]string{
	"auth": {"basicAuth.users=" + anna, "basicAuth.users=" + anna + "," + bert,
		"basicAuth.users=" + anna + "\nbasicAuth.removeHeader=true\nbasicAuth.realm=home"},
	"guests": {"basicAuth.users=" + bert, "basicAuth.users=" + anna + "\nbasicAuth.removeHeader=false",
		"basicAuth.users=" + anna + "," + strings.Replace(anna, "nodenet1", "nodenet2", 1)},
	"near": {"ipAllowList.sourceRange=127.0.9.0/25", "ipWhiteList.sourceRange=127.0.9.7/24,127.0.8.1",
		"ipAllowList.sourceRange=127.0.8.0/23,::1"},
	"sso": {"forwardAuth.address=http://127.0.1.2:9091/verify",
		"forwardAuth.address=http://127.0.1.2:9091/verify\nforwardAuth.authResponseHeaders=Remote-User,Remote-Name\n" +
			"forwardAuth.trustForwardHeader=true"},
	"secured": {"chain.middlewares=near,auth", "chain.middlewares=tag,auth@docker", "chain.middlewares=tag,office@file"},
	"up": {"redirectScheme.scheme=https", "redirectScheme.scheme=https\nredirectScheme.permanent=true\nredirectScheme.port=443",
		"redirectRegex.regex=^http://(.*)\nredirectRegex.replacement=https://$1"},
	"tag": {"headers.customRequestHeaders.X-Tag=one", "headers.customResponseHeaders.X-Tag=two\nheaders.frameDeny=true",
		"compress=true", "retry.attempts=2", "rateLimit.average=0", "buffering.maxRequestBodyBytes=0"},
	"strip": {"stripPrefix.prefixes=/api", "stripPrefix.prefixes=/api/v1,/pub", "stripPrefix.prefixes=/pub/"},
	"move":  {"addPrefix.prefix=/admin", "replacePathRegex.regex=^/old/(.*)\nreplacePathRegex.replacement=/new/$1"},
	"away": {"redirectRegex.regex=^https?://www\\.(.+)\nredirectRegex.replacement=https://${1}",
		"redirectRegex.regex=^https://([^/]+)/old/(.*)\nredirectRegex.replacement=https://${1}/pub/${2}",
		"redirectRegex.regex=^(https?://[^/]+)/pub$\nredirectRegex.replacement=${1}/pub/\nredirectRegex.permanent=true"},
}

// regexMiddlewares are the further definitions in a site with regular expressions.
var regexMiddlewares = map[string][]string{
	"strip": {"stripPrefixRegex.regex=/u/[0-9]+", "stripPrefixRegex.regex=^/api/v[0-9],/pub", "stripPrefixRegex.regex=/[a-z]+/"},
	"move": {"replacePathRegex.regex=^/u/([0-9]+)(.*)\nreplacePathRegex.replacement=/users$2/$1",
		"replacePathRegex.regex=\\.php$\nreplacePathRegex.replacement=.html", "replacePath.path=/index"},
	"away": {"redirectRegex.regex=/u/([0-9]+)\nredirectRegex.replacement=/users/$1",
		"redirectRegex.regex=^https://([a-z]+)\\.example\\.com/api/(\\w+)\nredirectRegex.replacement=https://$2.example.com/$1"},
}

// unsupportedMiddlewares are the further definitions in a site with options that nodenet lacks.
var unsupportedMiddlewares = map[string][]string{
	"guests": {"digestAuth.users=anna:traefik:00", "basicAuth.users=" + anna + "\nbasicAuth.headerField=X-User"},
	"near":   {"ipAllowList.sourceRange=127.0.9.1\nipAllowList.ipStrategy.depth=0"},
	"tag":    {"inFlightReq.amount=100", "headers.customRequestHeaders.Authorization="},
}

// labelSet collects the labels of a site.
type labelSet struct {
	dice
	*static
	// Most sites have neither of these, since a refused router hides the others.
	regex, unsupported bool
	odd                int                          // percent of the labels that get an unusual spelling
	labels             map[string]map[string]string // by container
	defined            map[string]bool              // middlewares
}

// drawContainers returns the part "containers" of a site.
func drawContainers(d dice, s *static) (text string) {
	l := &labelSet{dice: d, static: s, odd: []int{0, 0, 10, 40}[d.IntN(4)], defined: map[string]bool{},
		regex: d.percent(30), unsupported: d.percent(25),
		labels: map[string]map[string]string{"login": {}, "app": {}, "api": {}, "web": {}}}
	services := map[string][]string{}
	for i := range 2 + d.IntN(4) {
		c := d.pick("app", "app", "api", "web")
		if _, known := services[c]; !known {
			services[c] = l.services(c)
		}
		l.router(c, fmt.Sprint("r", i), services[c])
	}
	if d.percent(5) { // a replica
		l.labels["web"] = maps.Clone(l.labels["app"])
	}
	for line := range strings.Lines(generatedContainers) {
		c := line[1:strings.IndexByte(line, ']')]
		switch {
		case len(l.labels[c]) == 0 || d.percent(1):
			l.labels[c]["traefik.enable"] = "false"
		case !s.exposedByDefault || d.percent(50):
			l.labels[c]["traefik."+l.spellKey("enable")] = l.spellValue("true")
		}
		if l.odd > 0 && d.percent(6) {
			l.spoil(c)
		}
		text += line
		for _, label := range slices.Sorted(maps.Keys(l.labels[c])) {
			value := l.labels[c][label]
			if strings.TrimSpace(value) != value {
				value = strconv.Quote(value)
			}
			text += label + "=" + value + "\n"
		}
	}
	return text
}

// services returns the names that the routers of a container may give their service. An empty one is the default.
func (l *labelSet) services(c string) []string {
	set := func(name, option, value string) { l.set(c, "services", name, "loadBalancer."+option, value) }
	switch n := l.IntN(10); {
	case n < 3:
		return []string{""}
	case n < 5:
		set(c, "server.port", "80")
		set(c+"-2", "server.port", "8080")
		return []string{c, c + "-2"}
	}
	set(c, "server.port", l.pick("80", "8080"))
	if l.percent(20) {
		option, value, _ := strings.Cut(l.pick("passHostHeader=true", "server.scheme=http", "server.scheme=", "sticky=false",
			"strategy=wrr", "server.weight=1", "responseForwarding.flushInterval=100ms"), "=")
		set(c, option, value)
	}
	if l.percent(12) {
		set(c, "healthCheck.path", l.pick("/up", "/up", "/up?full=1", "up", "/down"))
		for range l.IntN(3) {
			option, value, _ := strings.Cut(l.pick("interval=10s", "interval=3s", "interval=60", "interval=0", "timeout=3s",
				"timeout=1m", "timeout=0s", "port=8080", "port=0", "hostname=a.example.com", "hostname=", "scheme=http", "method=GET",
				"mode=http", "followRedirects=true"), "=")
			set(c, "healthCheck."+option, value)
		}
	}
	return []string{"", c}
}

func (l *labelSet) router(c, name string, services []string) {
	set := func(option, value string) { l.set(c, "routers", name, option, value) }
	version2 := l.version2
	if !l.defaultRule || l.percent(90) {
		if l.percent(10) {
			version2 = l.percent(50)
			set("ruleSyntax", map[bool]string{false: "v3", true: "v2"}[version2])
		}
		set("rule", l.rule(version2 != l.percent(l.odd/5))) // some are left over from the other version
	}
	if service := l.pick(services...); service != "" {
		set("service", l.reference(service))
	}
	if l.percent(30) {
		set("priority", l.pick("0", "1", "10", "10", "40", "100", "100", "-1", "+50"))
	}
	if l.percent(60) {
		last := l.entrypoints[len(l.entrypoints)-1].name
		set("entryPoints", l.pick("web", "websecure", "websecure", "web,websecure", last, last, "websecure,"+last, ""))
	}
	switch n := l.IntN(100); {
	case n < 35:
		set("tls", l.pick("true", "true", "true", "True", "TRUE", ""))
	case n < 42:
		set("tls.certResolver", l.pick("le", ""))
	case n < 53:
		set("tls.options", l.pickRefused(l.pick("modern@file", "default", ""), "mtls@file", "mtls@file"))
	case n < 58:
		set("tls", l.pick("false", "False", "0", "1", "t"))
		if l.percent(50) {
			set("tls.certResolver", "le")
		}
	}
	var names []string
	for range []int{0, 0, 1, 1, 1, 2, 2, 3}[l.IntN(8)] {
		names = append(names, l.middleware(c, l.pick("auth", "auth", "auth", "auth", "guests", "near", "near", "near", "sso", "sso",
			"secured", "up", "up", "up", "tag", "tag", "strip", "strip", "move", "away", "office@file", "staff@file",
			l.pickRefused("nosniff@file", "unmapped@file", "missing"))))
	}
	if len(names) > 0 || l.percent(10) {
		set("middlewares", strings.Join(names, ","))
	}
}

// pickRefused returns the usual value, or in a site with unsupported options any of them.
func (l *labelSet) pickRefused(usual string, refused ...string) string {
	if !l.unsupported {
		return usual
	}
	return l.pick(append(refused, usual)...)
}

// middleware defines one if need be, mostly on the given container, and returns a reference to it.
func (l *labelSet) middleware(c, name string) string {
	if middlewares[name] == nil {
		return name
	}
	if l.defined[name] && l.percent(95) {
		return l.reference(name)
	}
	l.defined[name] = true
	if c = l.pick(c, c, c, "web"); name == "sso" {
		c = "login"
		l.set(c, "routers", "login", "rule", "Host(`login.example.com`)")
		l.set(c, "routers", "login", "tls", "true")
	}
	definitions := middlewares[name]
	if l.regex {
		definitions = slices.Concat(definitions, regexMiddlewares[name], regexMiddlewares[name])
	}
	if l.unsupported {
		definitions = slices.Concat(definitions, unsupportedMiddlewares[name])
	}
	for line := range strings.SplitSeq(l.pick(definitions...), "\n") {
		option, value, _ := strings.Cut(line, "=")
		l.set(c, "middlewares", name, option, value)
		if option == "chain.middlewares" {
			for link := range strings.SplitSeq(value, ",") {
				l.middleware(c, strings.TrimSuffix(link, "@docker"))
			}
		}
	}
	return l.reference(name)
}

// rule returns one in the syntax of Traefik 2 or 3.
func (l *labelSet) rule(version2 bool) string {
	host := l.hostMatcher(version2)
	path := l.pathMatcher(version2)
	and := l.pick(" && ", " && ", "&&")
	switch n := l.IntN(100); {
	case n < 35:
		return host
	case n < 72:
		return host + and + path
	case n < 78:
		return path
	case n < 83:
		return host + " || " + l.hostMatcher(version2)
	case n < 89:
		return host + and + "(" + path + " || " + l.pathMatcher(version2) + ")"
	case n < 94:
		return host + and + "!" + path
	}
	return l.pickRefused(host+and+path+" || "+l.pathMatcher(version2), host+and+l.matcher("Method", "GET"),
		host+and+l.matcher("Method", "POST"), host+and+l.matcher("ClientIP", "127.0.9.0/24"))
}

func (l *labelSet) hostMatcher(version2 bool) string {
	name := l.pick("a.example.com", "a.example.com", "a.example.com", "a.example.com", "b.example.com", "www.a.example.com")
	if l.percent(l.odd) {
		name = l.pick(strings.ToUpper(name), name+".")
	}
	switch n := l.IntN(100); {
	case n < 4:
		return l.matcher("HostRegexp", map[bool]string{false: ".+", true: "{any:.+}"}[version2])
	case n >= 70 && l.regex && version2:
		return l.matcher("HostRegexp", l.pick("{sub:[a-z]+}.example.com", "{sub}.a.example.com", "a.example.com"))
	case n >= 70 && l.regex:
		return l.matcher("HostRegexp", l.pick(`^[a-z]+\.example\.com$`, `^.+\.a\.example\.com$`, `a\.example`))
	case n >= 64 && l.regex && !version2:
		return l.matcher("Host", "*.example.com")
	case n < 30 && version2:
		return l.matcher(l.pick("Host", "HostHeader"), name, "b.example.com")
	}
	return l.matcher("Host", name)
}

func (l *labelSet) pathMatcher(version2 bool) string {
	path := l.pick("/admin", "/admin", "/admin/", "/api", "/api", "/api/v1", "/pub", "/pub/", "/pub/", "/old/", "/c@t", "/")
	kind := l.pick("PathPrefix", "PathPrefix", "PathPrefix", "Path")
	switch n := l.IntN(100); {
	case n >= 60 && l.regex && version2:
		return l.matcher(kind, l.pick("/u/{id:[0-9]+}", "/api/{version}", "/{area:admin|pub}/"))
	case n >= 60 && l.regex:
		return l.matcher("PathRegexp", l.pick("^/u/[0-9]+", `\.php$`, "^/(admin|pub)/", "(?i)^/admin", "^/api/[^/]+$"))
	case n < 30 && version2:
		return l.matcher(kind, path, "/api/v1")
	}
	return l.matcher(kind, path)
}
