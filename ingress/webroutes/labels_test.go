package webroutes

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"nodenet/ingress"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

const hash = "$2y$05$yfKXPGSCSLb0TfxpbIXG4uxwk5Au40B7NRp.ud7ifLrtV5tCFCqN6"

// Each directive of an ingress block has a label with the same meaning, also for a named route.
func TestLabelsMeanWhatANodefileMeans(t *testing.T) {
	tried := map[string]bool{}
	for _, block := range []struct{ keys, body string }{
		{"a.test/app web:8080", `certificate "/etc/my certs/a.pem" /etc/a.key
			allow_http
			string_prefix
			strip_prefix
			request_header X-List a, b
			request_header Cookie
			response_header X-Frame-Options DENY
			response_header Content-Security-Policy default-src 'self'; img-src a.test, b.test
			sticky
			private
			client 192.0.2.0/24 2001:db8::1
			client 198.51.100.7
			user anna:` + hash + `
			user bert:` + hash + `
			max_upload 20
			timeout 30s
			log
			odd_paths
			compress
			rate_limit 100/m burst 20
			cors_origin https://b.test http://localhost:3000
			cors_origin_regexp ^https://\w{1,9}\.c\.test$
			cors_origin_regexp ^https://d\.test$
			cors_method PUT DELETE
			cors_header X-A X-B
			cors_expose ETag
			cors_credentials
			cors_max_age 10m
			cors_vary
			cors_after_login
			add_slash
			backend_tls
			backend_name b.test
			backend_ca /etc/ca.pem
			forward_auth sso.auth:4180/check?groups=a,b
			auth_header X-User X-Mail
			auth_login /login?a,b`},
		{"a.test/app$ web:admin", "certificate acme\nreplace_prefix /v2\npublic\nbackend_tls\nbackend_insecure"},
		{"a.test web", "pass_through"},
		{"*.a.test@x/app web", `match_host ^[a-z]{1,3}\.
			match_path \.png$
			match_path not ^/app/(a,b|c)
			redirect_regexp ^http://(.{1,9})/old https://${1}/a,b 302
			redirect_regexp /older /new
			redirect_as_http
			rewrite ^/app/v\d{1,2}
			rewrite /(a),(b) /${2},${1}`},
		{"a.test", "redirect https://b.test/x,y 302"},
		{"a.test", `redirect "https://b.test/x,y"`},
	} {
		for _, suffix := range []string{"", ".admin"} {
			cfg, labels := fake.AsLabels(t, "ingress "+block.keys, block.body, state.LabelIngress, suffix)
			for label := range labels {
				tried[label] = true
			}
			want := cfg.Ingress[0]
			printed := spec.PrintLabels(&want, state.LabelIngress, spec.IngressSettings)
			for _, labels := range map[string][]map[string]string{"": {labels, printed}, ".admin": {labels}}[suffix] {
				route, to, _ := strings.Cut(block.keys, " ")
				labels[state.LabelIngress+suffix] = route
				if name, port, ported := strings.Cut(to, ":"); name != "" {
					if labels[state.LabelService] = name; ported {
						labels[state.LabelIngressPort+suffix] = port
					}
				}
				got, err := labelled("", labels)
				if err != nil || len(got) != 1 || !reflect.DeepEqual(got[0].WithoutOrigin(), want.WithoutOrigin()) {
					t.Errorf("labels %q\n got %+v, %v\nwant %+v", labels, got, err, want)
				}
			}
		}
	}
	for label := range spec.Labels(state.LabelIngress, spec.IngressSettings) {
		if !tried[label] {
			t.Errorf("%s: add its directive to a block of this test", label)
		}
	}
}

// pairs reads labels without their domain, such as "service=web".
func pairs(list ...string) map[string]string {
	labels := map[string]string{}
	for _, pair := range list {
		label, value, _ := strings.Cut(pair, "=")
		labels[state.LabelDomain+label] = value
	}
	return labels
}

func TestNamedRoutes(t *testing.T) {
	base := pairs("service=web", "service.api=api", "ingress=a.test", "ingress-compress=true")
	for _, tc := range []struct {
		labels []string
		want   string // the routes, or a part of the error
	}{
		{[]string{"ingress.x=a.test/x\nb.test", "ingress-port.x=90", "ingress-private.x=true"},
			"a.test web.default compress; a.test/x web.default:90 private; b.test web.default:90 private; "},
		{[]string{"ingress.api=a.test/api"}, "a.test web.default compress; a.test/api api.default; "},
		{[]string{"ingress.x=a.test/x", "ingress-service.x=api"}, "a.test web.default compress; a.test/x api.default; "},
		{[]string{"ingress-closed=a.test/x*"}, "a.test/x held-back.default string_prefix client; a.test web.default compress; "},
		{[]string{"ingress-closed=a.test@x", "ingress-match-path.x=^/y"},
			"a.test@x held-back.default client match_path; a.test web.default compress; "},
		{[]string{"ingress-closed=a.test@x"}, "needs match_host or match_path"},
		{[]string{"ingress-match-path=^/y"}, "need a route with a name: write a.test@NAME"},
		{[]string{"ingress-closed=a.test/x", "ingress-private.y=true"}, "a.test/x held-back.default client; "},
		{[]string{"ingress.x=a.test/x", "ingress-service.x=db"}, "the workload has no such service"},
		{[]string{"ingress.x=a.test/x", "ingress-port.x=80/tcp"}, "write the number or the name of a port"},
		{[]string{"ingress.x=a.test/x", "ingress-user.x=anna"}, "label nodenet.io/ingress-user.x: "},
		{[]string{"ingress.x=a.test/x", "ingress-private.y=true"}, "without nodenet.io/ingress.y="},
		{[]string{"ingress.x=a.test/x", "ingres-private.x=true"}, "did you mean nodenet.io/ingress-private.x?"},
		{[]string{"ingress.client=192.0.2.0/24"}, "write a setting after a hyphen"},
		{[]string{"ingress.users=anna"}, "write a setting after a hyphen"},
		{[]string{"ingress.forward.auth=sso/auth"}, "write a setting after a hyphen"},
	} {
		labels := pairs(tc.labels...)
		maps.Copy(labels, base)
		routes, err := labelled("", labels)
		got := ""
		for _, r := range routes {
			got += r.Key() + " " + r.To()
			for _, d := range spec.Print(&r.IngressRoute, spec.IngressSettings) {
				got += " " + d.Name
			}
			got += "; "
		}
		if got != tc.want && (got != "" || !strings.Contains(fmt.Sprint(err), tc.want)) {
			t.Errorf("%q: %s%v", tc.labels, got, err)
		}
	}
}

func TestRouteNetwork(t *testing.T) {
	for want, labels := range map[string]map[string]string{
		"web.back":          pairs("service=web", "ingress=a.test"),
		"web.front":         pairs("service=web", "ingress=a.test", "ingress-network=front"),
		"api.front":         pairs("service.api=api", "service-network.api=front", "ingress.api=a.test"),
		state.ClosedService: pairs("service=web", "ingress=a.test", "ingress-network=missing"),
	} {
		env := fake.New(t)
		c := New(env.Env)
		for i, network := range []string{"back", "front"} {
			e := state.Endpoint{ID: fmt.Sprint("a/eth", i), Network: network, Namespace: network, Labels: labels,
				Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, byte(2 + i)})}}
			env.Put(state.Put(state.Owner, state.KindEndpoint, e.ID, e))
		}
		err := c.declareLabels(t.Context())
		if got := c.List(); err != nil || len(got) != 1 || got[0].Service != want || len(c.Conflicts()) > 0 {
			t.Errorf("%v: routes %+v, conflicts %q, %v", labels, got, c.Conflicts(), err)
		}
	}
}

// A named route reaches only the project that declares it. An older node would not know that, and gets it closed.
func TestNamedRouteOfOneProject(t *testing.T) {
	env := fake.New(t)
	c := New(env.Env)
	env.Put(state.Put(state.Cluster, state.KindService, "default/web", spec.Service{Name: "web", Namespace: "default",
		Selector: pairs("service=web"), Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}))
	for i, project := range []string{"a", "b"} {
		labels := pairs("service=web", "ingress.main="+project+".test")
		labels["com.docker.compose.project"] = project
		env.Endpoint(state.Endpoint{ID: project, Namespace: "default", Ready: true, Labels: labels,
			Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, byte(2 + i)})}})
	}
	if err := c.declareLabels(t.Context()); err != nil {
		t.Fatal(err)
	}
	if s, _ := ingress.Backends(env.View(), env.View().Ingress[0]); len(s.Backends) != 1 || s.Backends[0].Endpoint != "a" {
		t.Errorf("backends of a.test: %+v", s.Backends)
	}
}

func TestSecretsInNamedAndSeveralLines(t *testing.T) {
	for label, value := range pairs("ingress-response-header=X-A b\nSet-Cookie s3cret", "ingress-user.x=anna:s3cret",
		"ingress-rewrite=^/a\n^/b /s3cret",
		"ingress-request-header.x=X-A b\nX-B s3cret", "service-check-command.x=psql s3cret", "service-check-path=/?s3cret") {
		if got := redact.Anyone.Label(label, value, spec.Hide); strings.Contains(got, "s3cret") {
			t.Errorf("%s=%s", label, got)
		}
	}
}
