package traefik

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/config"
	"nodenet/ingress/webroutes"
	"nodenet/internal/state"
	"nodenet/spec"
)

const hash = "$2y$05$yfKXPGSCSLb0TfxpbIXG4uxwk5Au40B7NRp.ud7ifLrtV5tCFCqN6"

const testMapping = `traefik_labels {
	default_entrypoints https
	entrypoint https public
	entrypoint http public http
	entrypoint upgrade redirect
	entrypoint lan private {
		log
	}
	middleware office@file {
		client 192.0.2.0/24
	}
	middleware to-https@file redirect
	middleware strip@file {
		strip_prefix
	}
	middleware crowdsec
	certresolver own {
		certificate /a.pem /a.key
	}
	transport insecure@file {
		backend_insecure
	}
	tls_options modern@file
}`

func parseMapping(t testing.TB) *spec.TraefikLabels {
	cfg, err := config.Parse("Nodefile", strings.NewReader(testMapping), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	return cfg.Traefik
}

var shortForms = strings.NewReplacer("R.", "traefik.http.routers.", "M.", "traefik.http.middlewares.", "S.", "traefik.http.services.",
	"LB.", "loadbalancer.", "'", "`", "HASH", hash, "\\q", "'")

// parseContainers reads a line "[NAME]" for each container, and its labels below. It exposes port 80 and is enabled.
// One whose name begins with "bridge" is on no network of nodenet, and one with "stopped" does not run.
func parseContainers(text string) (all []Container) {
	for line := range strings.Lines(shortForms.Replace(text)) {
		label, value, isLabel := strings.Cut(strings.TrimSpace(line), "=")
		if isLabel && len(all) > 0 {
			all[len(all)-1].Labels[label] = value
		} else if name := strings.Trim(label, "[]"); name != "" {
			c := Container{ID: name, Name: name, Ports: []uint16{443, 80}, Labels: map[string]string{"traefik.enable": "true"}}
			c.Stopped = strings.HasPrefix(name, "stopped")
			if !strings.HasPrefix(name, "bridge") && !c.Stopped {
				c.Networks = []Network{{"pods", "default"}, {"front", "front"}}
			}
			all = append(all, c)
		}
	}
	return all
}

var noise = regexp.MustCompile(`-[0-9a-f]{6}\b|\.default|, public|:\$2y\S+`)

// describe has a line for each route, closed route and problem.
func describe(res Result) (lines []string) {
	for _, r := range res.Routers {
		for _, route := range r.Routes {
			line := strings.TrimSpace(route.Key() + " " + route.Service)
			for _, d := range spec.Print(&route, spec.IngressSettings) {
				line += ", " + strings.Join(append([]string{d.Name}, d.Args...), " ")
			}
			lines = append(lines, noise.ReplaceAllString(line, ""))
		}
		if r.Problem != "" {
			lines = append(lines, "! "+r.Name+": "+r.Problem)
		}
	}
	for id, labels := range res.Labels {
		if closed := labels[state.LabelIngressClosed]; closed != "" {
			lines = append(lines, "closed by "+id+": "+closed)
		}
	}
	slices.Sort(lines)
	return lines
}

// A line of want that ends in … is the beginning of one.
type translationCase struct{ name, containers, want string }

var translations = []translationCase{
	{"rules of both versions", `[a]
		R.a.rule=Host('a.test', 'B.test') && (Path('/x') || PathPrefix('/y/'))
		R.b.Rule=host("c.test") && PathPrefix('/p','/q')`, `
		a.test/x$ a
		a.test/y a
		b.test/x$ a
		b.test/y a
		c.test/p a, string_prefix
		c.test/q a, string_prefix`},
	{"a stopped container protects a running one", `[a]
		R.a.rule=Host('a.test')
		S.web.LB.server.port=80
		[stopped]
		R.admin.rule=Host('a.test') && PathPrefix('/admin')
		R.admin.service=web
		R.admin.middlewares=auth
		M.auth.basicauth.users=anna:HASH`, `
		! admin: container stopped is stopped: start or remove it
		a.test web
		closed by a: a.test/admin*`},
	{"stopped containers that protect no running one", `[a]
		R.a.rule=Host('a.test')
		S.web.LB.server.port=80
		[stopped-other]
		R.other.rule=Host('a.test') && PathPrefix('/other')
		R.other.middlewares=office@file
		[stopped-open]
		R.zip.rule=Host('a.test') && PathPrefix('/zip')
		R.zip.service=web
		R.zip.middlewares=zip,strip@file
		M.zip.compress=true
		[stopped-old]
		R.old.rule=Host('a.test')
		R.old.middlewares=office@file
		S.web.LB.server.port=80`, `
		a.test web`},
	{"not enabled", `[a]
		traefik.enable=false
		R.a.rule=Host('a.test')
		M.auth.basicauth.users=anna:HASH
		[b]
		R.b.rule=Host('b.test')
		R.b.middlewares=auth`, `
		! b: no running container defines middleware auth…
		closed by b: b.test`},
	{"redirect to HTTPS", `[a]
		R.plain.rule=Host('a.test')
		R.plain.entrypoints=http
		R.plain.middlewares=up
		M.up.redirectscheme.scheme=https
		R.a.rule=Host('a.test')
		R.a.tls.certresolver=le
		R.all.rule=HostRegexp('{any:.+}')
		R.all.entrypoints=http
		R.all.middlewares=to-https@file`, `
		a.test a, certificate acme`},
	{"plain HTTP", `[a]
		R.a.rule=Host('a.test')
		R.a.entrypoints=http,https
		R.b.rule=Host('b.test')
		R.b.entrypoints=http,https
		R.b.tls.certresolver=own
		R.c.rule=Host('c.test')
		R.c.entrypoints=upgrade,lan`, `
		a.test a, allow_http
		b.test a, certificate /a.pem /a.key
		c.test a, private, log`},
	{"an open twin on HTTP opens no HTTPS", `[a]
		R.plain.rule=Host('a.test') || Host('b.test')
		R.plain.entrypoints=http
		R.a.rule=Host('a.test')
		R.a.middlewares=office@file
		R.b.rule=Host('b.test')
		R.b.middlewares=sso@file`, `
		! b: middleware sso@file is not mapped…
		! plain: on entrypoint http it differs from router a on https…
		a.test a, client 192.0.2.0/24
		closed by a: b.test`},
	{"public with a login, private without", `[a]
		R.out.rule=Host('a.test')
		R.out.middlewares=auth
		R.in.rule=Host('a.test')
		R.in.entrypoints=lan
		R.admin.rule=Host('a.test') && Path('/admin')
		R.admin.entrypoints=lan
		M.auth.basicauth.users=anna:HASH`, `
		! in: on entrypoint lan it differs from router out on https…
		a.test a, user anna
		a.test/admin$ a, private, log`},
	// traefik/traefik#1663: the longer rule wins, not the longer path.
	{"priority", `[a]
		R.a.rule=Host('a.test') || Host('a-long-name-of-the-same-site.test')
		[b]
		R.b.rule=Host('a.test') && Path('/x')
		R.c.rule=PathPrefix('/y/')
		R.c.priority=1000`, `
		! b: it gets no requests…
		/y b, private
		a-long-name-of-the-same-site.test a
		a-long-name-of-the-same-site.test/y b
		a-long-name-of-the-same-site.test/y$ a
		a.test a
		a.test/y b
		a.test/y$ a`},
	// traefik/traefik#5686: && binds closer than ||.
	{"a path of all hosts", `[a]
		R.a.rule=Host('a.test') && PathPrefix('/x') || PathPrefix('/api')
		R.a.middlewares=office@file
		[b]
		R.b.rule=Host('b.test')`, `
		/api a, string_prefix, private, client 192.0.2.0/24
		a.test/api a, string_prefix, client 192.0.2.0/24
		a.test/x a, string_prefix, client 192.0.2.0/24
		b.test b
		b.test/api a, string_prefix, client 192.0.2.0/24`},
	// traefik/traefik#7467: a router without TLS does not protect HTTPS there. Here it does.
	{"protection on one scheme", `[a]
		R.a.rule=Host('a.test')
		R.login.rule=Host('a.test') && PathPrefix('/wp-login.php')
		R.login.entrypoints=http
		R.login.middlewares=office@file`, `
		a.test a
		a.test/wp-login.php a, allow_http, string_prefix, client 192.0.2.0/24`},
	{"negation", `[a]
		R.a.rule=Host('a.test') && !PathPrefix('/admin')`, `
		a.test a
		closed by a: a.test/admin*`},
	{"refused below a broader route", `[a]
		R.a.rule=Host('a.test')
		R.a.tls=true
		[b]
		R.plugin.rule=Host('a.test') && PathPrefix('/p')
		R.plugin.middlewares=p
		M.p.plugin.geoblock.enabled=true
		R.mtls.rule=Host('a.test') && Path('/m')
		R.mtls.tls.options=mtls@file
		R.vpn.rule=Host('a.test') && Path('/v')
		R.vpn.entrypoints=vpn
		R.typo.rule=Host('a.test') && Path('/t')
		R.typo.middleware=office@file
		[bridge]
		R.old.rule=Host('a.test') && Path('/o')`, `
		! mtls: tls.options mtls@file may require client certificates…
		! old: its container is on no network of nodenet
		! plugin: middleware p: option plugin.geoblock.enabled is not supported
		! typo: option middleware is not supported
		! vpn: entrypoint vpn is not mapped…
		a.test a
		closed by a: a.test/m$,a.test/o$,a.test/p*,a.test/t$,a.test/v$
		closed by b: a.test/m$,a.test/p*,a.test/t$,a.test/v$`},
	{"unknown matchers", `[a]
		R.a.rule=Host('a.test') || Host('b.test') || Host('c.test')
		R.a.priority=1
		R.post.rule=Host('a.test') && Method('POST')
		R.post.middlewares=office@file
		R.socket.rule=Host('b.test') && Header('X-Key', 's3cret')
		R.sub.rule=HostRegexp('^.+\.c\.test$')
		R.sub.middlewares=office@file`, `
		! post: matcher Method is not supported
		! socket: matcher Header is not supported
		! sub: matcher HostRegexp: a regular expression needs…
		b.test a
		c.test a
		closed by a: a.test`},
	{"errors in rules and labels", `[a]
		R.a.rule=Host('a.test')
		R.bad.rule=Host(\qa.test\q) && PathPrefix(/x)
		R.bad.middlewares=office@file
		[b]
		R.b.rule=Host('b.test')
		traefik.http.router.b.middlewares=office@file
		[c]
		traefik.frontend.rule=Host:c.test
		[d]
		traefik.enable=yes`, `
		! : option traefik.enable: write true or false
		! : the labels of Traefik 1 are not supported
		! a: it gets no requests…
		! b: label traefik.http.router.b.middlewares is not supported
		! bad: its rule has a syntax error…
		closed by a: a.test
		closed by b: b.test`},
	{"shared middlewares and chains", `[bridge]
		M.all.chain.middlewares=office@file, near@docker, crowdsec, head, more
		M.near.ipwhitelist.sourcerange=192.0.2.7/25, 10.0.0.1
		M.head.headers.customResponseHeaders.x-frame-options=SAMEORIGIN
		M.head.headers.customResponseHeaders.Server=
		M.head.headers.STSSeconds=60
		M.head.headers.stsPreload=true
		M.more.headers.framedeny=true
		M.more.headers.customrequestheaders.X-A=b, c
		M.loop.chain.middlewares=loop,loop
		M.rate.ratelimit.average=10
		M.rate.ratelimit.period=2m
		M.big.buffering.maxRequestBodyBytes=2000000
		M.zip.compress=true
		M.one.basicauth.users=anna:HASH
		M.two.basicauth.users=bert:HASH
		M.plain.basicauth.users=anna:s3cret
		[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=all
		R.b.rule=Host('b.test')
		R.b.middlewares=loop
		R.c.rule=Host('c.test')
		R.c.middlewares=rate,big,zip
		R.d.rule=Host('d.test')
		R.d.middlewares=one,two
		R.e.rule=Host('e.test')
		R.e.middlewares=plain`, `
		! b: its chains have more than 64…
		! d: middleware two: the router has user already…
		! e: middleware plain: user anna: not NAME:HASH…
		a.test a, request_header X-A b, c, response_header Server, response_header X-Frame-Options SAMEORIGIN, response_header Strict-Transport-Security max-age=60; preload, client 192.0.2.0/25
		c.test a, max_upload 2, compress, rate_limit 5/m
		closed by a: b.test,d.test,e.test`},
	{"different definitions", `[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=m
		M.m.ipallowlist.sourcerange=192.0.2.1
		R.x.rule=Host('x.test')
		[b]
		M.m.ipallowlist.sourcerange=0.0.0.0/0
		R.x.rule=Host('y.test')`, `
		! a: middleware m: containers a and b define it differently
		! x: containers a and b define it differently
		! x: containers a and b define it differently
		closed by a: a.test,x.test
		closed by b: y.test`},
	{"paths", `[a]
		M.strip.stripprefix.prefixes=/api
		M.add.addprefix.prefix=/v2
		M.all.replacepath.path=/index
		M.re.replacepathregex.regex=^/old/(.*)
		M.re.replacepathregex.replacement=/new/$1
		R.a.rule=Host('a.test')
		R.a.middlewares=strip
		R.b.rule=Host('b.test') && PathPrefix('/api/x/')
		R.b.middlewares=strip,add
		R.c.rule=Host('c.test') && Path('/c')
		R.c.middlewares=all
		R.d.rule=Host('d.test')
		R.d.middlewares=all
		R.e.rule=Host('e.test')
		R.e.middlewares=re
		R.f.rule=Host('f.test') && PathPrefix('/f')
		R.f.middlewares=strip@file`, `
		! d: its redirect or rewrite needs…
		a.test a
		a.test/api a, string_prefix, strip_prefix
		b.test/api/x a, replace_prefix /v2/x, request_header X-Forwarded-Prefix /api
		c.test/c$ a, replace_prefix /index
		closed by a: d.test
		e.test a
		e.test/old a, replace_prefix /new
		e.test/old$ a
		f.test/f a, string_prefix, strip_prefix`},
	{"redirects", `[a]
		R.a.rule=Host('a.test') || Host('www.a.test')
		R.a.middlewares=www,dav
		M.www.redirectregex.regex=^https?://www\.(.+)
		M.www.redirectregex.replacement=https://${1}
		M.www.redirectregex.permanent=true
		M.dav.redirectregex.regex=https://(.*)/.well-known/(?:card|cal)dav$
		M.dav.redirectregex.replacement=https://${1}/dav/
		R.b.rule=Host('b.test')
		R.b.middlewares=ids
		M.ids.redirectregex.regex=/[0-9]+$
		M.ids.redirectregex.replacement=/`, `
		! b: its redirect or rewrite needs…
		a.test a
		a.test/.well-known/caldav$, redirect https://a.test/dav/ 302
		a.test/.well-known/carddav$, redirect https://a.test/dav/ 302
		closed by a: b.test
		www.a.test, redirect https://a.test 301`},
	{"services", `[a]
		traefik.docker.network=front
		S.tls.LB.server.port=8443
		S.tls.LB.server.scheme=https
		S.tls.LB.serverstransport=insecure@file
		S.tls.LB.sticky.cookie=true
		S.tls.LB.healthcheck.path=/up
		S.host.LB.passhostheader=false
		R.a.rule=Host('a.test')
		R.b.rule=Host('b.test')
		R.b.service=host
		[b]
		R.c.rule=Host('c.test')
		R.c.service=tls@docker
		R.c.tls.options=modern@file
		R.d.rule=Host('d.test')
		R.d.service=api@internal`, `
		! a: it names no service, and its container has several
		! b: service host: option loadbalancer.passhostheader is not supported
		! d: service api@internal is a part of Traefik
		c.test tls.front, sticky, backend_tls, backend_insecure
		closed by a: a.test,b.test
		closed by b: d.test`},
	{"forwardauth", `[sso]
		R.sso.rule=Host('sso.test')
		M.sso.forwardauth.address=http://sso/verify?rd=x
		M.sso.forwardauth.authResponseHeaders=Remote-User, Remote-Name
		M.db.forwardauth.address=http://a/secrets
		[a]
		R.a.rule=Host('a.test')
		R.a.middlewares=sso@docker
		R.b.rule=Host('b.test')
		R.b.middlewares=db`, `
		! b: middleware db: forwardauth: no router without authentication serves this path of a…
		a.test a, forward_auth sso/verify?rd=x, auth_header Remote-User Remote-Name
		closed by a: b.test
		sso.test sso`},
	{"TCP", `[a]
		traefik.tcp.routers.a.rule=HostSNI('a.test')
		traefik.tcp.routers.a.tls.passthrough=true
		traefik.tcp.routers.a.middlewares=near
		traefik.tcp.middlewares.near.ipallowlist.sourcerange=192.0.2.1
		traefik.tcp.routers.ssh.rule=HostSNI('*')
		traefik.udp.routers.dns.entrypoints=dns
		R.any.rule=PathPrefix('/')`, `
		! dns: a UDP router is only supported…
		! ssh: a TCP router is only supported…
		/ a, private
		a.test a, pass_through, client 192.0.2.1`},
}

func TestTranslate(t *testing.T) {
	for _, tc := range translations {
		t.Run(tc.name, func(t *testing.T) { tc.check(t, parseMapping(t)) })
	}
}

func (tc translationCase) check(t *testing.T, mapping *spec.TraefikLabels) {
	t.Helper()
	res := Translate(mapping, parseContainers(tc.containers))
	got, want := describe(res), strings.Split(strings.TrimSpace(tc.want), "\n\t\t")
	for i, line := range want {
		if begin, ok := strings.CutSuffix(line, "…"); ok && i < len(got) && strings.HasPrefix(got[i], begin) {
			got[i] = line
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
	if text := fmt.Sprint(res); strings.Contains(text, "s3cret") {
		t.Errorf("a secret in %s", text)
	}
}

// An endpoint with a wrong label of nodenet declares no open route, so its routers must be closed and named.
func TestWrongOwnLabel(t *testing.T) {
	containers := parseContainers(`[a]
		R.a.rule=Host('a.test')
		nodenet.io/ingress-private=true`)
	containers[0].Fault = webroutes.CheckLabels("", containers[0].Labels)
	want := []string{"! a: label nodenet.io/ingress-private without nodenet.io/ingress=HOST/PATH: add it", "closed by a: a.test"}
	if diff := cmp.Diff(want, describe(Translate(parseMapping(t), containers))); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// A router without a rule needs default_host. Other protections of labels must not get lost with it.
func TestDefaultHost(t *testing.T) {
	mapping, containers := parseMapping(t), parseContainers(`[Shop_web]
		com.docker.compose.service=web
		com.docker.compose.project=shop
		[b]
		R.b.middlewares=office@file
		[c]
		traefik.frontend.auth.basic=anna:HASH
		[d]
		traefik.http.router.d.middlewares=office@file`)
	if got := Translate(mapping, containers); len(got.Labels) > 0 || len(got.Routers) != len(containers) {
		t.Errorf("without default_host: %q", describe(got))
	}
	mapping.DefaultHost = "{service}.{name}.{container}.test"
	want := []string{"! : the labels of Traefik 1 are not supported", "! d: label traefik.http.router.d.middlewares is not supported",
		"b.b.b.test b, client 192.0.2.0/24", "closed by d: d.d.d.test", "web.web-shop.shop-web.test web-shop"}
	if diff := cmp.Diff(want, describe(Translate(mapping, containers))); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

func TestOwnLabelsReplaceARoute(t *testing.T) {
	res := Translate(parseMapping(t), parseContainers(`[a]
		nodenet.io/ingress=a.test
		R.a.rule=Host('a.test')
		R.b.rule=Host('a.test') && Path('/x')
		R.b.middlewares=office@file`))
	if got := res.Labels["a"]; got[state.LabelIngress+".traefik-1"] != "a.test/x$" || got[state.LabelIngress+".traefik-2"] != "" {
		t.Errorf("labels: %v", got)
	}
}

// Replicas on two nodes share a service. Two sites whose services have one name do not.
func TestServiceNames(t *testing.T) {
	name := func(container, host string) string {
		return Translate(parseMapping(t), parseContainers("["+container+"]\nS.web.LB.server.port=80\nR.a.rule=Host('"+host+"')")).
			Routers[0].Routes[0].Service
	}
	if a, replica, b := name("a", "a.test"), name("a-2", "a.test"), name("a", "b.test"); a != replica || a == b {
		t.Errorf("%s, its replica %s, another site %s", a, replica, b)
	}
}

// Whatever the labels are, those that they become are valid, and the same each time.
func FuzzTranslate(f *testing.F) {
	for _, tc := range slices.Concat(translations, rivalries) {
		f.Add(tc.containers)
	}
	mapping := parseMapping(f)
	f.Fuzz(func(t *testing.T, text string) {
		containers := parseContainers(text)
		res := Translate(mapping, containers)
		for _, labels := range res.Labels {
			if err := webroutes.CheckLabels("", labels); err != nil && !strings.Contains(text, state.LabelDomain) {
				t.Errorf("%v in %q", err, labels)
			}
		}
		if diff := cmp.Diff(res.Labels, Translate(mapping, containers).Labels); diff != "" {
			t.Error(diff)
		}
	})
}
