package traefik

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/ingress"
	"nodenet/ingress/webroutes"
	"nodenet/internal/state"
	"nodenet/spec"
)

func atLevel2(t testing.TB) *spec.TraefikLabels {
	mapping := parseMapping(t)
	mapping.Level = 2
	return mapping
}

var routeName = regexp.MustCompile(`@traefik-[0-9a-f]+`)

var withRegexps = []struct{ name, containers, want string }{
	{"a path beside the rest", `[a]
		R.a.rule=Host('a.test')
		R.app.rule=Host('a.test') && PathPrefix('/app/')
		R.app.middlewares=office@file
		R.ids.rule=Host('a.test') && PathRegexp('^/u/[0-9]+ x')
		R.ids.middlewares=strip@file`, `
		a.test a
		a.test/app a, client 192.0.2.0/24
		a.test/app$ a
		a.test@ a, match_path \A/u/[0-9]+\x20x`},
	{"hosts get names for their certificates", `[a]
		R.a.rule=HostRegexp('^(www\.)?a\.test$')
		R.a.tls.certresolver=le
		[b]
		R.b.rule=HostRegexp('^pr-[0-9]+\.b\.test$')
		R.b.tls.certresolver=le`, `
		*.b.test@ b, match_host ^pr-[0-9]+\.b\.test$
		@ a, match_host ^(www\.)?a\.test$
		@ b, match_host ^pr-[0-9]+\.b\.test$
		a.test a, certificate acme
		www.a.test a, certificate acme`},
	{"an exception is closed", `[a]
		R.a.rule=Host('a.test') && !PathRegexp('\.env$')`, `
		a.test a
		closed by a: a.test@`},
	{"the syntax of Traefik 2", `[a]
		R.a.rule=Host('a.test') && PathPrefix('/u/{id:[0-9]{2}}/{name}.')
		R.a.rulesyntax=v2
		R.b.rule=Host('b.test') && Path('/{id}')`, `
		! b: matcher Path: it has a variable of Traefik 2: if that is your version, add 'rule_syntax v2' and 'level 2' to traefik_labels
		a.test@ a, match_path ^/u/(?:[0-9]{2})/[^/]+\.
		closed by a: b.test`},
	{"rewrites and redirects", `[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=ids,version,swap,add
		M.ids.redirectregex.regex=/item/(\d+)
		M.ids.redirectregex.replacement=/items?id=$1
		M.version.stripprefixregex.regex=/v\d+,/beta
		M.swap.replacepathregex.regex=^/(a)(b)
		M.swap.replacepathregex.replacement=/$2$1
		M.add.addprefix.prefix=/x
		R.old.rule=Host('old.test')
		R.old.entrypoints=http
		R.old.middlewares=moved
		R.old.service=noop@internal
		M.moved.redirectregex.regex=^http://old.test/(\w+)
		M.moved.redirectregex.replacement=https://$1.test`, `
		a.test a, redirect_regexp /item/(\d+) /items?id=$1 302, rewrite (?:/v\d+)|(?:/beta), rewrite ^/(a)(b) /$2$1, rewrite ^ /x
		old.test, allow_http, redirect_regexp ^http://old.test/(\w+) https://$1.test 302, redirect_as_http`},
}

func TestRegexpsAtLevel2(t *testing.T) {
	for _, tc := range withRegexps {
		t.Run(tc.name, func(t *testing.T) {
			containers := parseContainers(tc.containers)
			res := Translate(atLevel2(t), containers)
			got := strings.Split(routeName.ReplaceAllString(strings.Join(describe(res), "\n"), "@"), "\n")
			slices.Sort(got)
			want := strings.Split(strings.ReplaceAll(strings.TrimSpace(tc.want), "'", "`"), "\n\t\t")
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
			for _, labels := range res.Labels {
				if err := webroutes.CheckLabels("", labels); err != nil {
					t.Errorf("%v in %q", err, labels)
				}
			}
			before := strings.Join(describe(Translate(parseMapping(t), containers)), "\n")
			if strings.Contains(before, "match_") || strings.Contains(before, "_regexp") || !strings.Contains(before, "`level 2`") {
				t.Errorf("without the opt-in:\n%s", before)
			}
		})
	}
}

func TestPrefixBesideItsSlash(t *testing.T) {
	res := Translate(atLevel2(t), parseContainers(`[a]
		R.a.rule=Host('a.test') && !PathPrefix('/api')
		[b]
		R.b.rule=Host('a.test') && PathPrefix('/api/')`))
	for path, want := range map[string]string{"/": "a", "/ap": "a", "/api/": "b", "/api/x": "b", "/apix": "", "/apix/y": ""} {
		got := ""
		if r := routeAmong(t, res, "a.test", path); r != nil {
			got = r.Service[:1]
		}
		if got != want {
			t.Errorf("%s goes to %q, want %q: %s", path, got, want, describe(res))
		}
	}
}

func TestTooManyScenarios(t *testing.T) {
	labels := "[a]\nR.a.rule=Host('a.test')\nR.b.rule=Host('b.test') && PathRegexp('b')\n"
	for i := range 8 {
		labels += fmt.Sprintf("R.r%d.rule=Host('a.test') && PathPrefix('/%[1]d/') && PathRegexp('x%[1]d')\nR.r%[1]d.middlewares=office@file\n", i)
	}
	res := Translate(atLevel2(t), parseContainers(labels))
	if r := routeAmong(t, res, "a.test", "/3/x3"); r != nil || !strings.Contains(fmt.Sprint(res.Routers), errCrowded.Error()) {
		t.Errorf("route %+v in %s", r, describe(res))
	}
	if routeAmong(t, res, "a.test", "/other") == nil || routeAmong(t, res, "b.test", "/b") == nil {
		t.Errorf("other routers are closed too: %s", describe(res))
	}
}

// routeAmong is routeFor with conditions and wildcards.
func routeAmong(t *testing.T, res Result, host, path string) *spec.IngressRoute {
	var routes []spec.IngressRoute
	for _, r := range res.Routers {
		routes = append(routes, r.Routes...)
	}
	labels := res.Labels[slices.Min(slices.AppendSeq([]string{"~"}, maps.Keys(res.Labels)))]
	for _, key := range list(labels[state.LabelIngressClosed]) {
		r, err := ingress.LabelledRoute(strings.TrimSuffix(key, "*"))
		r.StringPrefix = strings.HasSuffix(key, "*")
		for label, setting := range spec.Labels(state.LabelIngress, spec.IngressSettings) {
			if text := labels[label+"."+r.Name]; text != "" && err == nil {
				err = setting.SetText(&r, text)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		routes = append(routes, r)
	}
	_, parent, _ := strings.Cut(host, ".")
	hosts := []string{"", "*." + parent, host}
	fails := func(conditions []spec.Match, text string) bool {
		return slices.ContainsFunc(conditions, func(m spec.Match) bool { return regexp.MustCompile(m.Regexp).MatchString(text) == m.Not })
	}
	routes = slices.DeleteFunc(routes, func(r spec.IngressRoute) bool {
		return !slices.Contains(hosts, r.Host) || !r.Covers(path) || fails(r.MatchHost, host) || fails(r.MatchPath, path)
	})
	rank := func(r spec.IngressRoute) int {
		return 1000*slices.Index(hosts, r.Host) + 4*len(r.Path) + 2*strings.Count(r.Key(), "$") + strings.Count(r.Key(), "@")
	}
	slices.SortFunc(routes, func(a, b spec.IngressRoute) int { return rank(b) - rank(a) })
	if len(routes) > 1 && rank(routes[0]) == rank(routes[1]) {
		t.Fatalf("%s%s meets the conditions of %s and %s", host, path, routes[0].Key(), routes[1].Key())
	}
	if len(routes) == 0 || routes[0].Service == "" {
		return nil
	}
	return &routes[0]
}

// term is a part of a rule, with its meaning.
type term struct {
	text    string
	matches func(host, path string) bool
}

func drawTerm(r *rand.Rand, depth int) term {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	switch n := r.IntN(4 + 4*depth); n {
	case 0:
		name := pick("a.test", "b.a.test")
		return term{"Host('" + name + "')", func(host, _ string) bool { return host == name }}
	case 1:
		prefix := pick("/", "/a", "/a/b")
		return term{"PathPrefix('" + prefix + "')", func(_, path string) bool { return strings.HasPrefix(path, prefix) }}
	case 2:
		re := regexp.MustCompile(pick(`^.+\.a\.test$`, `^[bc]\.a\.test$`, `^[a-z]\.test$`, `^c`))
		return term{"HostRegexp('" + re.String() + "')", func(host, _ string) bool { return re.MatchString(host) }}
	case 3:
		re := regexp.MustCompile(pick(`^/a/[0-9]`, `^/b`, `x$`, `^/a$`))
		return term{"PathRegexp('" + re.String() + "')", func(_, path string) bool { return re.MatchString(path) }}
	}
	x, y := drawTerm(r, depth-1), drawTerm(r, depth-1)
	switch r.IntN(4) {
	case 0:
		return term{"(" + x.text + " || " + y.text + ")", func(h, p string) bool { return x.matches(h, p) || y.matches(h, p) }}
	case 1:
		return term{"(" + x.text + " && !" + y.text + ")", func(h, p string) bool { return x.matches(h, p) && !y.matches(h, p) }}
	}
	return term{"(" + x.text + " && " + y.text + ")", func(h, p string) bool { return x.matches(h, p) && y.matches(h, p) }}
}

// A request gets the router with the highest priority, and gets it unless a problem is reported.
func TestRegexpsFollowPriorities(t *testing.T) {
	mapping := atLevel2(t)
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		labels := "[c]\n"
		var rules []term
		for i := range 1 + r.IntN(4) {
			rules = append(rules, drawTerm(r, r.IntN(3)))
			labels += fmt.Sprintf("R.r%d.rule=%s\nR.r%[1]d.priority=%[3]d\nR.r%[1]d.middlewares=m%[1]d\n"+
				"M.m%[1]d.headers.customrequestheaders.X-Router=%[1]d\n", i, rules[i].text, 100-i)
		}
		res := Translate(mapping, parseContainers(labels))
		complete := true
		for _, router := range res.Routers {
			complete = complete && (router.Problem == "" || router.Unused)
		}
		for _, host := range strings.Fields("a.test b.a.test c.a.test d.a.test e.d.a.test c.test other.example") {
			for _, path := range strings.Fields("/ /x /a /a/ /ax /a/1 /a/1x /a/b /a/bx /a/b/x /b /b/x") {
				want := slices.IndexFunc(rules, func(rule term) bool { return rule.matches(host, path) })
				got := -1
				if route := routeAmong(t, res, host, path); route != nil {
					got = int(route.RequestHeaders[0].Value[0] - '0')
				}
				if got != want && (complete || got >= 0) {
					t.Fatalf("%s%s gets router %d, want %d:\n%s%s", host, path, got, want, labels, strings.Join(describe(res), "\n"))
				}
			}
		}
	}
}

func TestPatternsForLocalNames(t *testing.T) {
	mapping := atLevel2(t)
	mapping.LocalNames = spec.TraefikPrivate
	res := Translate(mapping, parseContainers(`[a]
		R.a.rule=HostRegexp('^.+\.lan$') || HostRegexp('^.+\.example\.com$') || HostRegexp('^nas')`))
	for host, private := range map[string]bool{"a.lan": true, "a.b.lan": true, "nas": true, "a.example.com": false,
		"a.b.example.com": false} {
		if r := routeAmong(t, res, host, "/"); r == nil || r.Private != private {
			t.Errorf("%s: %+v", host, r)
		}
	}
}
