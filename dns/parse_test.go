package dns

import (
	"strings"
	"testing"

	"nodenet/config"
)

// TestErrorsAreBounded: a snippet's error is reported once, and a report has a limited length.
func TestErrorsAreBounded(t *testing.T) {
	for text, want := range map[string]int{
		"(s) {\nbogus\n}\n. {\n" + strings.Repeat("import s\n", 1000) + "}\n": 1,
		". {\n" + strings.Repeat("bogus\n", 1000) + "}\n":                     config.MaxErrors + 1,
	} {
		_, err := config.Parse("Nodefile", strings.NewReader(text), config.Env{Hostname: "node1", CheckServers: Validate})
		if err == nil || strings.Count(err.Error(), "\n")+1 != want {
			t.Errorf("got %.300v, want %d lines", err, want)
		}
	}
}

func TestTypos(t *testing.T) {
	for text, want := range map[string]string{
		". { acl { block net 10.244.0.0 255.255.0.0 } }":                  "write 10.244.0.0/16",
		". { ratelimit 10 { except 10.0.0.0 255.0.0.0 } }":                "write 10.0.0.0/8",
		". { loadbalance { prefer 10.0.0.0 255.0.0.0 } }":                 "write 10.0.0.0/8",
		". { transfer { to 10.0.0.0 255.0.0.0 } }":                        "write 10.0.0.0/8",
		"a.test { acl trusted { block } }":                                "acl trusted: counts as a zone",
		"a.test { forward b.test 192.0.2.1 }":                             "outside of the block's zones",
		"a.test { file db b.test }":                                       "outside of the block's zones",
		". { forward 192.168.1.1 203.0.113.10 }":                          "an address in the place of a zone",
		"192.0.2.1:53 { whoami }":                                         "bind 192.0.2.1",
		"a.test {\nrewrite name x.a.test b.test\nacl b.test { block }\n}": "outside of the block's zones",

		"a.test { acl . test x.a.test { block } }":                  "",
		"10.0.0.0/8 { forward 10.1.0.0/16 192.0.2.1 }":              "",
		"cluster.local { cluster cluster.local in-addr.arpa }":      "",
		"a.test {\nrewrite name x.a.test b.test\nfile db b.test\n}": "",
	} {
		env := config.Env{Hostname: "node1", CheckServers: Validate, ServerTypos: Typos}
		c, err := config.Parse("Nodefile", strings.NewReader(text), env)
		if err != nil {
			t.Errorf("%q: %v", text, err)
		} else if len(c.Notices) != min(len(want), 1) || want != "" && !strings.Contains(c.Notices[0], want) {
			t.Errorf("%q: notices %q, want %q", text, c.Notices, want)
		}
	}
}
