package namelist

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/spec"
)

// verdict is the greatest action of a table's names and patterns.
func verdict(t *Table, name string, qtype uint16) Action {
	best, _ := t.FindPattern([]byte(name), qtype)
	scope := Exact
	for domain, more := []byte(name), true; more; _, domain, more = bytes.Cut(domain, []byte(".")) {
		action, _ := t.Find(KeyOf(domain), scope)
		best = max(best, action)
		scope = Subdomains
	}
	return best
}

// The cases follow AdGuard's "DNS filtering rules syntax", and Pi-hole's manual on lists.
func TestSyntaxes(t *testing.T) {
	const adguard, pihole = spec.SyntaxAdGuard, spec.SyntaxPihole
	for _, c := range []struct{ syntax, text, blocked, passed string }{
		{"", "a.test\n/^b/\n||c*.test^", "a.test www.a.test", "b.test c1.test"},
		{adguard, "a.test\n0.0.0.0 b.test", "a.test b.test", "www.a.test www.b.test"},
		{adguard, "||a.test^\n@@||ok*.a.test^", "a.test www.a.test", "xa.test ok1.a.test"},
		{adguard, "||ad*.test^", "ad.test www.ads.test ad.x.test", "bad.test ads.test.org"},
		{adguard, "|ample\nple.org|", "ample.test example.org", "example.test example.org.test"},
		{adguard, "*.a.test\n-ads.", "www.a.test my-ads.test", "a.test ads.test"},
		{adguard, "! c\n/^AD\\d+\\./\n/\\D\\.org$/", "ad12.test x.org", "ad.test 1.org"},
		{adguard, "/^a/$important\n@@||a.test^\n/^b/\n/^b/$badfilter", "a.test", "b.test"},
		{adguard, "||a.test^$dnstype=AAAA\n||b.test^$dnstype=~AAAA", "b.test", "a.test"},
		{adguard, "*$denyallow=org|b.test", "a.test ab.test", "a.org www.b.test"},
		{adguard, "x.test\n||a.test^$client=tv\n||b.test/path\n*\n/(/\nb.test##.ad", "x.test", "a.test b.test"},
		{pihole, "a.test # c\n192.0.2.1 b.test c.test\n||d.test^", "a.test b.test c.test www.d.test", "www.a.test"},
		{pihole, "a.test\n@@||a.test^\n*.b.test\n/^c/\nd.test##.ad\n||e.test^$all", "a.test", "x.b.test c.test d.test e.test"},
	} {
		table, err := Read(strings.NewReader(c.text), Format{Syntax: c.syntax})
		if err != nil {
			t.Fatalf("%q: %v", c.text, err)
		}
		for names, want := range map[string]bool{c.blocked: true, c.passed: false} {
			for name := range strings.FieldsSeq(names + " " + names) { // the second time it may be remembered
				if verdict(table, name, wire.TypeA).Blocks() != want {
					t.Errorf("%s %q: %s blocked, want %t", c.syntax, c.text, name, want)
				}
			}
		}
	}
}

// FuzzPatterns compares the index with running the expression.
func FuzzPatterns(f *testing.F) {
	for _, expr := range []string{`^ad([sxv]?[0-9]*|system)[_.-]`, `(^|\.)(ab|cd)+x?\.[ce]om$`, `(?i)AD|\bs`, `a{2,3}|`, `[^a]d.`} {
		for _, name := range []string{"ads1.test", "adsystem-x.test", "x.abcd.com", "aad.s", ""} {
			f.Add(expr, name)
		}
	}
	f.Fuzz(func(t *testing.T, expr, name string) {
		var p Patterns
		isName := strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") == "" && name == strings.ToLower(name)
		if _, err := spec.ParseNameRegexp("/" + expr + "/"); err != nil || !isName || p.Add(spec.NameRegexp{Expr: expr}) != nil {
			return
		}
		tree, _ := spec.ParseNameExpr(expr)
		got := false
		p.Each([]byte(name), wire.TypeA, func(int) { got = true })
		if want := regexp.MustCompile(tree.String()).MatchString(name); got != want {
			t.Errorf("%s matches %q: %t, want %t", expr, name, got, want)
		}
	})
}
