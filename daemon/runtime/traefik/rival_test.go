package traefik

import (
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/spec"
)

// Without its guard, the open router of each case would get requests that Traefik may reject.
var rivalries = []translationCase{
	{"a twin that only redirects", `[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=to-https@file
		R.a-secure.rule=Host('a.test')
		R.a-secure.tls=true
		R.a-secure.middlewares=office@file`, `
		a.test a, client 192.0.2.0/24`},
	{"no label for TLS", `[a]
		R.a.rule=Host('a.test')
		R.a.tls=true
		R.a.middlewares=office@file
		R.open.rule=Host('a.test') && Path('/x')
		R.b.rule=Host('b.test')
		R.b.middlewares=office@file
		R.same.rule=Host('b.test') && Path('/x')`, `
		! open: router a on https may protect the same requests, and this one may not be meant for HTTPS…
		a.test a, client 192.0.2.0/24
		b.test a, client 192.0.2.0/24
		b.test/x$ a`},
	{"only true turns TLS on", `[a]
		R.a.rule=Host('a.test')
		R.a.tls=true
		R.a.middlewares=office@file
		R.one.rule=Host('a.test') && Path('/1')
		R.one.tls=1
		R.off.rule=Host('a.test') && Path('/0')
		R.off.tls=false
		R.off.tls.certresolver=le`, `
		! off: router a on https may protect…
		! one: router a on https may protect…
		a.test a, client 192.0.2.0/24`},
	{"a refused rival", `[a]
		R.a.rule=Host('a.test') || Host('b.test')
		R.a.priority=9
		R.sso.rule=Host('a.test')
		R.sso.priority=1
		R.sso.tls=true
		R.sso.middlewares=sso@file
		R.pages.rule=Host('b.test')
		R.pages.priority=1
		R.pages.tls=true
		R.pages.middlewares=pages
		M.pages.errors.status=404`, `
		! a: route a.test: router sso on https may protect…
		! pages: middleware pages: option errors.status is not supported
		! sso: middleware sso@file is not mapped…
		b.test a
		closed by a: a.test`},
	{"an open path on HTTP", `[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=office@file
		R.open.rule=Host('a.test') && Path('/x')
		R.open.entrypoints=http`, `
		! open: router a on https may protect the same requests, and a route is the same for HTTP and HTTPS…
		a.test a, client 192.0.2.0/24`},
	{"equal priorities", `[a]
		M.zip.compress=true
		M.auth.basicauth.users=anna:HASH
		R.a.rule=Host('a.test')
		R.a.middlewares=zip,crowdsec
		R.b.rule=Host('a.test')
		R.b.middlewares=auth
		R.c.rule=Host('c.test')
		R.c.middlewares=auth
		R.d.rule=Host('c.test')
		R.d.middlewares=office@file`, `
		! a: router b on https may protect the same requests, and has the same priority…
		! c: route c.test: router d on https may protect…
		! d: it gets no requests…
		a.test a, user anna
		closed by a: c.test`},
	{"spaces count for the priority", `[a]
		R.a.rule=Host('a.test') && Path('/x')
		R.b.rule=                    Host('a.test')
		R.b.middlewares=office@file`, `
		! a: it gets no requests…
		a.test a, client 192.0.2.0/24`},
	{"a container that Traefik ignores", `[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=office@file
		[b]
		R.b.rule=Host('a.test') && Path('/x')
		M.unused.retry.attempts=many`, `
		! b: router a on https may protect the same requests, and Traefik may ignore this one…
		a.test a, client 192.0.2.0/24`},
	{"TLS options of a host", `[a]
		R.a.rule=Host('a.test') && Path('/x')
		R.a.tls.options=mtls@file
		R.any.rule=Path('/y')
		R.any.tls=true`, `
		! a: tls.options mtls@file may require client certificates…
		! any: route a.test/y$: tls.options mtls@file may require client certificates…
		/y$ a, private
		closed by a: a.test/x$,a.test/y$`},
	{"a wildcard above a router for all names", `[a]
		R.a.rule=Host('*.a.test')
		R.a.priority=100
		R.a.middlewares=office@file
		R.any.rule=Path('/x')`, `
		! a: Host("*.a.test") is not supported…
		! any: router a, which is not served, may take its requests`},
	{"a login service without a route", `[sso]
		R.sso.rule=Host('sso.test')
		M.sso.forwardauth.address=http://sso/verify
		[a]
		R.a.rule=Host('sso.test')
		R.a.priority=100
		R.a.middlewares=sso`, `
		! a: forwardauth: other routers take the requests for /verify…
		! sso: it gets no requests…
		sso.test a, forward_auth sso/verify`},
	{"a route for all names serves HTTP", `[a]
		R.any.rule=HostRegexp('.+') || Host('a.test')
		R.plain.rule=Host('a.test')
		R.plain.entrypoints=http
		R.plain.middlewares=office@file`, `
		! any: router plain on http may protect the same requests…
		/ a, private
		a.test a, allow_http, client 192.0.2.0/24`},
	{"the case of a name", `[a]
		R.App.rule=Host('a.test')
		R.app.middlewares=office@file`, `
		a.test a, client 192.0.2.0/24`},
	{"a login without its header", `[a]
		M.drop.headers.customrequestheaders.Authorization=
		M.auth.basicauth.users=anna:HASH
		R.a.rule=Host('a.test')
		R.a.middlewares=drop,auth
		R.a.tls=true
		R.b.rule=Host('a.test') && Path('/x')
		R.b.middlewares=auth`, `
		! a: middleware auth: a login is not supported after…
		! b: router a on https may protect…
		closed by a: a.test`},
}

func TestRivalsKeepTheirProtection(t *testing.T) {
	for _, tc := range rivalries {
		t.Run(tc.name, func(t *testing.T) { tc.check(t, parseMapping(t)) })
	}
}

func TestDefaultTLSOptions(t *testing.T) {
	cfg, err := config.Parse("Nodefile", strings.NewReader("traefik_labels {\ntls_options default {\nclient 192.0.2.1\n}\n}"),
		config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	mapping := parseMapping(t)
	mapping.Mappings = append(mapping.Mappings, cfg.Traefik.Mappings...)
	translationCase{containers: `[a]
		R.a.rule=Host('a.test')
		R.b.rule=Host('b.test')
		R.b.tls.options=modern@file
		R.c.rule=Host('c.test')
		R.c.entrypoints=http
		R.d.rule=HostHeader('d.test')
		R.d.tls.options=modern@file`, want: `
		! c: route c.test: tls.options default may apply to its host over HTTPS…
		! d: route d.test: tls.options default may apply to its host over HTTPS…
		a.test a, client 192.0.2.1
		b.test a
		closed by a: c.test,d.test`}.check(t, mapping)
}

// What release 0.2.0 did not serve stays closed until the mapping opts in.
func TestSpellingsThatNeedLevel2(t *testing.T) {
	for _, tc := range []struct{ name, labels, want string }{
		{"two spellings of a name", "S.Web.LB.server.port=80\nS.web.LB.sticky=true", "a.test web, sticky"},
		{"tls off", "R.a.entrypoints=http\nR.a.tls=1", "a.test a, allow_http"},
		{"a default value", "S.a.LB.strategy=wrr", "a.test a"},
		{"a short interval", "S.a.LB.healthcheck.path=/up\nS.a.LB.healthcheck.interval=3s", "a.test a"},
		{"a user twice", "R.a.middlewares=m\nM.m.basicauth.users=anna:s3cret,anna:HASH", "a.test a, user anna"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mapping := parseMapping(t)
			containers := "[a]\nR.a.rule=Host('a.test')\n" + tc.labels
			got := Translate(mapping, parseContainers(containers)).Routers[0]
			if len(got.Routes) > 0 || !strings.Contains(got.Problem, "needs `level 2`") {
				t.Errorf("at level 1: %+v", got)
			}
			mapping.Level = spec.TraefikLevel
			translationCase{containers: containers, want: tc.want}.check(t, mapping)
		})
	}
}
