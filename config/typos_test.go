package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/spec"
)

const hash = "$2y$05$yfKXPGSCSLb0TfxpbIXG4uxwk5Au40B7NRp.ud7ifLrtV5tCFCqN6"

func reserve(machine string) string {
	return "network vms 10.60.0.0/24 {\n dhcp {\n  reserve 10.60.0.20 " + machine + "\n }\n}\n"
}

// Each mistake in a selector, in each place that takes one: the Nodefile starts with a notice, and a file of
// policies is refused.
func TestSelectorTypos(t *testing.T) {
	for typed, remedy := range map[string]string{
		`app="db"`: "write app=db", `app='db'`: "write app=db", `'app=db'`: "write app=db", `app=db;`: "write app=db",
		`app=db,`: "write app=db", `app==db`: "write app=db", `{app=db}`: "write app=db", `app=[db]`: "write app=db",
		`app=db,tier=back`: "write app=db tier=back", `"app=db tier=back"`: "write app=db tier=back",
		`app="db";tier="back"`: "write app=db tier=back", `"app = db"`: "write app=db",
		`app!=db`: "negations", `app=db*`: "patterns", `app=db,cache`: "lists", `app=db|cache`: "lists",
		`app=~db`: "patterns", `app=$APP`: "variable",
	} {
		for _, place := range []string{
			"policy p {\n select %\n deny ingress\n}",
			"policy p { ingress {\n from labels %\n}\n}",
			"policy p { egress {\n to namespace * labels %\n}\n}",
			"service s {\n select %\n port 80\n}",
		} {
			text := strings.Replace(place, "%", typed, 1)
			if n := parse(t, text).Notices; len(n) != 1 || !strings.HasPrefix(n[0], "Nodefile:2: ") ||
				!strings.Contains(n[0], remedy) {
				t.Errorf("%q: notices %q, want one at line 2 with %q", text, n, remedy)
			}
			if !strings.HasPrefix(text, "policy") {
				continue
			}
			_, err := ParsePolicies("policies", strings.NewReader(text), testEnv())
			if err == nil || !strings.Contains(err.Error(), remedy) {
				t.Errorf("%q as a file of policies: %v, want %q", text, err, remedy)
			}
		}
	}
}

func TestNotices(t *testing.T) {
	for text, want := range map[string]string{
		"Services {\n}":                                                     "did you mean services?",
		"Policy db {\n}":                                                    "did you mean policy?",
		"Ingress a.test web {\n}":                                           "did you mean ingress?",
		"servcies {\n}":                                                     "did you mean services?",
		"NODE {\n whoami\n}":                                                "did you mean node?",
		"dhcp {\n}":                                                         "directive of `network`",
		"ingress a.test/* web":                                              "write a.test;",
		"ingress a.test/admin/** web":                                       "write a.test/admin;",
		"ingress /admin/.* web":                                             "write /admin;",
		"ingress a.test/admin; web":                                         "write a.test/admin;",
		"ingress a.test/*/edit web":                                         "without patterns",
		"ingress a.test/users/:id web":                                      "without patterns",
		"ingress /a web { replace_prefix /* }":                              "without patterns",
		"node { state_dir /var/lib/nodenet; }":                              "the semicolon",
		"cluster { join 192.0.2.300:7947 }":                                 "neither an address nor a host name",
		"service s { external 192.0.2 }":                                    "neither an address nor a host name",
		"network n 10.1.0.0/24 { bridge 'b0' }":                             "write b0",
		"service s {\nport 80\ncheck http /;\n}":                            "the semicolon",
		reserve("525400ABCD56"):                                             "write 52:54:00:ab:cd:56",
		reserve("52-54-00-AB-CD"):                                           "not a MAC",
		reserve("52-54-0O-AB-CD-56"):                                        "not a MAC",
		reserve("01-52-54-00-AB-CD-56"):                                     "not a MAC",
		". { acl *.corp { block } }":                                        "matches no name",
		". { acl a.test,b.test { block } }":                                 "matches no name",
		". { acl 'a.test' { block } }":                                      "write a.test",
		reserve("01525400123457"):                                           "write id:01525400123457",
		"ingress a.test web { client 10.0.0.0 255.0.0.0 }":                  "write 10.0.0.0/8",
		"node { balancer 10.1.2.0 0.0.0.255 }":                              "write 10.1.2.0/24",
		"service s {\nport 80\nnodeport\nsource 10.1.0.0/16 255.255.0.0\n}": "write ADDRESS/16",
		"service s {\nport 80\nnodeport\nnodeport_addresses 10.1.0.0 255.255.0.0\n}": "write 10.1.0.0/16",
		". { forward . 192.0.2.53#5353 192.0.2.54 }":                                 "as in 192.0.2.53:5353",
		". { forward . 2001:db8::1#5353 }":                                           "as in [2001:db8::1]:5353",
		"ingress a.test web { response_header Link /a#top }":                         "in double quotes",
		"ingress a.test web { response_header -Server }":                             "write Server alone",
		"ingress a.test web { request_header Host $host }":                           "Host: a variable is sent as it is",
		"ingress a.test web { request_header X-Real-IP {remote_host} }":              "X-Real-IP: a variable is sent as it is",

		". {\nforward . 192.0.2.53 # not 192.0.2.53#5353\nlog#all\n}":                                   "",
		`ingress a.test web { response_header Link "/a#top" US$dollar $5 {"a":1} }`:                     "",
		"ingress a.test web { client 0.0.0.0 10.0.0.0 128.0.0.0 }":                                      "",
		"code {\n forward . 192.0.2.1\n}":                                                               "",
		"services. {\n}":                                                                                "",
		"ingress *.a.test/v1.0/a:b web { response_header Content-Security-Policy default-src 'self'; }": "",
		"service s {\nport 80\ncheck exec /bin/sh -c true;\n}":                                          "",
		`policy p { select "team=a b" k8s.io/x=YQ== who=o'neil` + "\ndeny ingress }":                    "",
		reserve("printer-2"): "",
	} {
		got := parse(t, text).Notices
		if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || !strings.Contains(got[0], want)) {
			t.Errorf("%q: notices %q, want %q", text, got, want)
		}
	}
}

func TestEmptyMisspeltBlockKeepsDefaultServer(t *testing.T) {
	if d := cmp.Diff(parse(t, "").String(), parse(t, "Services {\n}").String()); d != "" {
		t.Error(d)
	}
}

func TestMACForms(t *testing.T) {
	const mac = "52:54:00:ab:cd:56"
	for _, typed := range []string{"52:54:00:AB:CD:56", "52-54-00-AB-CD-56", "525400ABCD56", "5254.00ab.cd56",
		"5254-00ab-cd56", "525400-abcd56"} {
		if r := parse(t, reserve(typed)).Networks[0].Reserved[0]; r.MAC != mac || r.Name != "" {
			t.Errorf("%s: read as %+v", typed, r)
		}
	}
	if stored := (spec.Reservation{Name: "52-54-00-ab-cd-56"}); !stored.For(mac, "", "", "") {
		t.Error("a MAC that was stored as a name does not get its address")
	}
}

// What a mistyped policy or route was meant to protect is protected, and nothing else is added.
func TestCorrected(t *testing.T) {
	c := parse(t, `
policy db {
	select app="db",tier=back
	ingress { from labels app='web' }
}
policy unclear { select app!=db
	deny ingress }
ingress a.test/admin/* web { user anna:`+hash+` }
ingress a.test/open/* web
ingress a.test/both/* web { client 192.0.2.1 }
ingress a.test/both web { client 192.0.2.2 }`)
	policies, routes := c.Corrected()
	want := parse(t, `
policy db-corrected {
	select app=db tier=back
	ingress { from labels app=web }
}
ingress a.test/admin web { user anna:`+hash+` }`)
	got := *want
	got.Policies, got.Ingress = policies, routes
	if d := cmp.Diff(want.String(), got.String()); d != "" {
		t.Error(d)
	}
	if p := c.Policies[0]; p.Selector["app"] != `"db",tier=back` || p.Ingress[0].Peers[0].Labels["app"] != "'web'" {
		t.Errorf("the policy as written has changed: %+v", p)
	}
}

func TestForgottenBraces(t *testing.T) {
	_, err := Parse("Nodefile", strings.NewReader("ingress a.test/admin web\nclient 10.0.0.0/8\n"), testEnv())
	if want := "`ingress a.test/admin web { client 10.0.0.0/8 }`"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
