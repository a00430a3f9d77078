package mapgen

import (
	"encoding/json"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/config"
	"nodenet/internal/redact"
	"nodenet/spec"
)

const hash = "$2y$05$yfKXPGSCSLb0TfxpbIXG4uxwk5Au40B7NRp.ud7ifLrtV5tCFCqN6"

// files cannot read one whose text is "denied".
type files map[string]string

func (f files) ReadFile(path string) ([]byte, error) {
	text, ok := f[path]
	switch {
	case !ok:
		return nil, fs.ErrNotExist
	case text == "denied":
		return nil, fs.ErrPermission
	}
	return []byte(text), nil
}

func (f files) List(dir string) ([]string, error) {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(f)), func(name string) bool { return !strings.HasPrefix(name, dir+"/") })
	if len(names) == 0 {
		return nil, fs.ErrNotExist
	}
	return names, nil
}

// input describes the official image with ports 80 and 443, and the entrypoint s on 443.
func input(args string, f files) Input {
	base := "/entrypoint.sh --providers.docker --entrypoints.s.address=:443 "
	if f["/d.yml"] != "" {
		base += "--providers.file.filename=d.yml "
	}
	return Input{Command: strings.Fields(base + args), Files: f, Published: map[uint16][]Binding{
		80: {{Port: 80}}, 443: {{Addr: "::", Port: 443}}, 8443: {{Addr: "0.0.0.0", Port: 443}}, 444: {{Port: 444}},
		445: {{Addr: "192.168.1.2", Port: 443}, {Addr: "100.64.0.1", Port: 443}}}}
}

// text returns the mapping on one line, and the notes. It fails unless a Nodefile keeps the mapping.
func text(t *testing.T, r Result) string {
	t.Helper()
	if !keeps(r.Mapping) {
		t.Errorf("a Nodefile does not keep %s", config.PrintTraefik(r.Mapping))
	}
	return strings.Join(strings.Fields(config.PrintTraefik(r.Mapping)), " ") + "\n" + strings.Join(r.Notes, "\n")
}

func TestGenerate(t *testing.T) {
	dynamic := func(yaml string) files { return files{"/d.yml": yaml} }
	for name, tc := range map[string]struct {
		args  string
		files files
		want  string // a regular expression
	}{
		"defaults": {want: `^traefik_labels { level 2 local_names private exposed_by_default default_host {name} ` +
			`entrypoint s public }\n`},
		"rule syntax":      {args: "--core.defaultRuleSyntax=v2", want: `level 2 rule_syntax v2 `},
		"plain":            {args: "--entrypoints.a.address=:80", want: `entrypoint a public http`},
		"published as 443": {args: "--entrypoints.a.address=:8443", want: `entrypoint a public }`},
		"loopback":         {args: "--entrypoints.a.address=127.0.0.1:443", want: `(?s)entrypoint a private }.*listens on 127.0.0.1`},
		"private address":  {args: "--entrypoints.a.address=[fd00::1]:80", want: `entrypoint a private http`},
		"not published":    {args: "--entrypoints.a.address=:81", want: `(?s)entrypoint a private http.*does not publish port 81`},
		"other port":       {args: "--entrypoints.a.address=:444 --entrypoints.a.http.tls", want: `entrypoint a private }`},
		"private binding":  {args: "--entrypoints.a.address=:445", want: `(?s)entrypoint a private }.*published on 100.64.0.1`},
		"UDP":              {args: "--entrypoints.a.address=:53/udp", want: `{name} entrypoint s public }`},
		"Traefik's own":    {args: "--entrypoints.traefik.address=:80", want: `default_entrypoints s default_host`},
		"repeated list": {args: "--entrypoints.s.http.middlewares=a --entryPoints.s.http.Middlewares=b@file",
			want: `option middlewares a,b@file`},
		"resolver of an entrypoint": {args: "--entrypoints.s.http.tls.certResolver=le --entrypoints.s.http.tls.domains[0].main=a.test",
			want: `tls_domains a.test .*s public { option tls.certresolver le }`},
		"proxies": {args: "--entrypoints.s.forwardedHeaders.trustedIPs=10.0.0.1 --entrypoints.s.proxyProtocol.insecure",
			want: `(?s)forwardedHeaders for 10.0.0.1.*proxyProtocol for all clients`},
		"network": {args: "--providers.docker.network=proxy", want: `network proxy`},
		"default rule": {args: "--providers.docker.defaultRule=Host(`{{.ContainerName}}.example.com`)",
			want: `default_host {container}.example.com`},
		"other default rule": {args: "--providers.docker.defaultRule=Path(`/{{.Name}}`)", want: `give each router a rule`},
		"private CA":         {args: "--certificatesresolvers.step.acme.caserver=https://ca.lan", want: `certresolver step }`},
		"DNS-01":             {args: "--certificatesresolvers.le.acme.dnschallenge.provider=x", want: `(?s)s public }.*le uses DNS-01`},
		"insecure transport": {args: "--serversTransport.insecureSkipVerify=true", want: `transport default { backend_insecure }`},
		"transport with a client certificate": {
			files: dynamic("http: {serversTransports: {a: {certificates: [{certFile: x}]}}}"),
			want:  `transport a@file { closed "option certificates is not supported" }`},
		"default certificate": {files: dynamic("tls: {stores: {default: {defaultCertificate: {certFile: x}}}}"),
			want: `default certificate are not copied`},
		"CA files alone": {files: dynamic("tls: {options: {default: {clientAuth: {caFiles: [x]}}}}"),
			want: `tls_options default { closed "it checks client certificates`},
		"optional client certificate": {files: dynamic("tls: {options: {a: {clientAuth: {clientAuthType: RequestClientCert}}}}"),
			want: `tls_options a@file }`},
		"empty section": {files: dynamic("http: {middlewares: {a: {compress: {}}}}"), want: `a@file { option compress true }`},
		"rule with line breaks": {files: dynamic("http:\n routers:\n  a:\n   rule: |\n    Path(`/a`)\n"),
			want: "(?s)option rule Path\\(`/a`\\) option priority 11 .*the service of router a@file ends with Traefik"},
		"last password wins": {files: files{"/u": "a:" + hash + "\r\nb:" + hash,
			"/d.yml": "http: {middlewares: {a: {basicAuth: {usersFile: u, users: ['a:other']}}}}"},
			want: `option basicauth.users b:\S+,a:other }`},

		"unknown option of an entrypoint": {args: "--entrypoints.s.http.gate=x", want: `s public { closed "option gate is unknown`},
		"unknown TLS option":              {files: dynamic("tls: {options: {a: {pin: x}}}"), want: `a@file { closed "option pin`},
		"plugin": {files: dynamic("http: {middlewares: {a: {plugin: {geo: {key: x}}}}}"),
			want: `middleware a@file { closed "its type plugin is not supported" }`},
		"missing usersFile": {files: dynamic("http: {middlewares: {a: {basicAuth: {usersFile: /u}}}}"),
			want: `middleware a@file { closed "read /u: file does not exist" }`},
		"variable in a value": {files: dynamic("http: {middlewares: {a: {addPrefix: {prefix: '/{$HOME}'}}}}"),
			want: `middleware a@file { closed "a Nodefile cannot hold`},
		"two definitions": {args: "--providers.file.directory=/c", want: `middleware a@file { closed "Traefik's files have different`,
			files: files{"/c/1.yml": "http: {middlewares: {a: {compress: {}}}}", "/c/2.toml": "[http.middlewares.a.basicAuth]"}},

		"unknown section":          {args: "--gate=x", want: `2 closed "option gate is unknown`},
		"unknown Docker option":    {args: "--providers.docker.only=x", want: `2 closed "option providers.docker.only`},
		"unknown dynamic option":   {files: dynamic("http: {gates: {a: b}}"), want: `2 closed "option http.gates`},
		"two spellings":            {files: dynamic("tls: {options: {}}\nTLS: {options: {}}"), want: `2 closed "option tls is`},
		"other provider":           {args: "--providers.redis.endpoints=x", want: `2 closed "provider redis is not read`},
		"no Docker":                {args: "--providers.docker=false", want: `2 closed "Traefik has no provider docker`},
		"Swarm":                    {args: "--providers.docker.swarmMode", want: `2 closed "Traefik reads the labels of Swarm`},
		"bad constraints":          {args: "--providers.docker.constraints=Tag(`a`)", want: `2 closed "providers.docker.constraints`},
		"word after a switch":      {args: "--providers.docker.exposedbydefault false", want: `2 closed "the value of --`},
		"word after an entrypoint": {args: "--entrypoints.a.address :80", want: `2 closed "the value of --`},
		"template":                 {files: dynamic(`a: {{ env "B" }}`), want: `2 closed "read /d.yml: it is a Go template`},
		"syntax error":             {files: dynamic("a: b\nc: [d"), want: `2 closed "read /d.yml: syntax error in line \d`},
		"missing directory":        {args: "--providers.file.directory=/c", want: `2 closed "list /c: file does not exist`},
		"unreadable static file":   {files: files{"/etc/traefik/traefik.yml": "denied"}, want: `2 closed "read /etc/traefik/traefik.yml: perm`},
	} {
		t.Run(name, func(t *testing.T) {
			if got := text(t, Generate(input(tc.args, tc.files))); !regexp.MustCompile(tc.want).MatchString(got) {
				t.Errorf("want %s in\n%s", tc.want, got)
			}
		})
	}
}

func TestWhatClosesAllRoutes(t *testing.T) {
	script := input("", nil)
	script.Command = []string{"/entrypoint.sh", "/bin/sh", "-c", "traefik --providers.docker"} // as in traefik#11145

	ruleless := input("--providers.docker.defaultRule=Path(`/{{.Name}}`)", nil)
	ruleless.Others = []map[string]string{{"traefik.http.routers.a.middlewares": "login"}}

	tcp := input("", files{"/d.yml": "tcp: {routers: {a: {rule: HostSNI(`a.test`), middlewares: [office]}}}"})
	tcp.Others = []map[string]string{{"traefik.tcp.routers.b.rule": "HostSNI(`a.test`)"}}

	for want, in := range map[string]Input{"a script": script, "router a has a protection": ruleless, "TCP router a@file": tcp} {
		if got := Generate(in).Mapping.Closed; !strings.HasPrefix(got, want) {
			t.Errorf("closed %q, want %q", got, want)
		}
	}
}

func TestOutputHasNoSecrets(t *testing.T) {
	in := input("--providers.file.directory=/c", files{"/acme.json": "SECRET: SECRET", "/c/bad.toml": "a = SECRET", "/c/bad.yml": "SECRET",
		"/c/a.yml": `http:
  routers:
    a: {rule: 'Host("a.test") && Header("X-Key", "SECRET")'}
  middlewares:
    a: {basicAuth: {users: ["anna:{SHA}SECRET"]}}
    b: {headers: {customRequestHeaders: {A: SECRET}, customResponseHeaders: {B: SECRET}}}
    c: {forwardAuth: {address: "http://a:SECRET@auth/verify?x=SECRET"}}
    d: {plugin: {crowdsec: {lapi: SECRET}}}`})
	in.Env = []string{"CF_DNS_API_TOKEN=SECRET", "TRAEFIK_PILOT_TOKEN=SECRET"}
	in.Others = []map[string]string{{"traefik.http.middlewares.thief.basicauth.usersfile": "/acme.json"}}
	result := Generate(in)
	if n := strings.Count(text(t, result), "SECRET"); n != 6 {
		t.Errorf("the mapping has %d of its 6 secrets:\n%s", n, text(t, result))
	}
	shown, err := json.Marshal(redact.Value(result))
	if err != nil || strings.Contains(string(shown), "SECRET") {
		t.Errorf("%s, %v", shown, err)
	}
}

func TestLacks(t *testing.T) {
	generated := Generate(input("--entrypoints.s.asdefault --entrypoints.s.http.middlewares=all@file --entrypoints.lan.address=:81 "+
		"--providers.docker.exposedbydefault=false --providers.docker.constraints=Label(`a`,`b`)", files{"/d.yml": `
tls: {options: {default: {clientAuth: {caFiles: [x]}}}}
http:
  routers:
    admin: {rule: 'Path("/admin")', middlewares: [login]}
    open: {rule: 'Path("/open")'}
  middlewares:
    all: {chain: {middlewares: [login, office, all]}}
    login: {basicAuth: {users: [x]}}
    office: {ipAllowList: {sourceRange: [192.0.2.0/24]}}
    geo: {plugin: {a: {}}}
    sso: {plugin: {a: {}}}`})).Mapping
	cfg, err := config.Parse("", strings.NewReader(`traefik_labels {
		exposed_by_default
		entrypoint s public {
			client 192.0.2.0/24
		}
		entrypoint lan public
		middleware geo@file
		middleware sso@file {
			forward_auth sso/verify
		}
	}`), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"Traefik ignores containers unless they match Label(`a`,`b`), and the mapping lacks these constraints",
		"Traefik ignores containers without traefik.enable, and the mapping has exposed_by_default",
		"entrypoint lan is no default one in Traefik, and it is in the mapping: add default_entrypoints",
		"entrypoint s protects less than in Traefik: a password",
		"entrypoint lan protects less than in Traefik: private access",
		"middleware geo@file protects less than in Traefik: its type plugin is not supported",
		"tls_options default protects less than in Traefik: it checks client certificates, which nodenet cannot",
		"router admin@file protects less than in Traefik: a password (an ingress route that replaces it is not compared)",
	}
	if diff := cmp.Diff(want, Lacks(cfg.Traefik, generated)); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
	if got := Lacks(generated, generated); got != nil {
		t.Errorf("the generated mapping lacks %q", got)
	}
	if got := Lacks(cfg.Traefik, &spec.TraefikLabels{Closed: "why"}); len(got) != 1 {
		t.Errorf("beside an unreadable configuration: %q", got)
	}
}

func FuzzGenerate(f *testing.F) {
	f.Add("--entrypoints.s.http.middlewares=a", "http: {routers: {a: {rule: x, tls: {}}}, middlewares: {b: {chain: {middlewares: [c]}}}}")
	f.Add("--entrypoints.{.address=:80", "http: {middlewares: {'a b': {headers: {'}': \"\\\\\\\"\"}}, a@docker: 1}}")
	f.Fuzz(func(t *testing.T, args, yaml string) { text(t, Generate(input(args, files{"/d.yml": yaml}))) })
}
