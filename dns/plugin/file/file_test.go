package file

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
)

const (
	soa    = "authority example. 600 IN SOA ns.example.com. hostmaster.example. 2026 7200 600 3600000 600\n"
	nodata = "NOERROR aa\n" + soa
	nx     = "NXDOMAIN aa\n" + soa
	cut    = "authority subdel.example. 3600 IN NS ns.example.net.\nauthority subdel.example. 3600 IN NS ns.subdel.example.\n"
	glue   = "additional ns.subdel.example. 3600 IN A 192.0.2.53\n"
)

func TestLookup(t *testing.T) {
	tests := []struct{ question, want string }{
		// Plain.
		{"host1.example A", "NOERROR aa\nhost1.example. 3600 IN A 192.0.2.1\n"},
		{"HOST1.Example A", "NOERROR aa\nhost1.example. 3600 IN A 192.0.2.1\n"},
		{"host1.example AAAA", nodata},
		{"example SOA", "NOERROR aa\nexample. 3600 IN SOA ns.example.com. hostmaster.example. 2026 7200 600 3600000 600\n"},
		{"example NS", "NOERROR aa\nexample. 3600 IN NS ns.example.com.\nexample. 3600 IN NS ns.example.net.\n"},
		{"multi.example A", "NOERROR aa\nmulti.example. 30 IN A 192.0.2.10\nmulti.example. 30 IN A 192.0.2.9\n"},
		{"_ssh._tcp.host1.example SRV",
			"NOERROR aa\n_ssh._tcp.host1.example. 3600 IN SRV 0 0 22 host1.example.\nadditional host1.example. 3600 IN A 192.0.2.1\n"},
		// Empty non-terminals exist.
		{"_tcp.host1.example A", nodata},
		{"b.c.deep.example A", nodata},
		{"deep.example MX", nodata},
		{"x.deep.example A", nx},
		// RFC 4592 section 2.2.1.
		{"host3.example MX", "NOERROR aa\nhost3.example. 3600 IN MX 10 host1.example.\nadditional host1.example. 3600 IN A 192.0.2.1\n"},
		{"host3.example A", nodata},
		{"foo.bar.example TXT", "NOERROR aa\nfoo.bar.example. 3600 IN TXT \"this is a wildcard\"\n"},
		{"host1.example MX", nodata},
		{"sub.*.example MX", nodata},
		{"_telnet._tcp.host1.example SRV", nx},
		{"host.subdel.example A", "NOERROR\n" + cut + glue},
		{"ghost.*.example MX", nx},
		{"*.example MX", "NOERROR aa\n*.example. 3600 IN MX 10 host1.example.\nadditional host1.example. 3600 IN A 192.0.2.1\n"},
		// Delegation.
		{"subdel.example NS", "NOERROR\n" + cut + glue},
		{"ns.subdel.example A", "NOERROR\n" + cut + glue},
		{"subdel.example DS", "NOERROR aa\nsubdel.example. 3600 IN DS 1 8 2 0123456789ABCDEF0123456789ABCDEF0123456789ABCDEF0123456789ABCDEF\n"},
		// Aliases.
		{"alias1.example A", "NOERROR aa\nalias1.example. 3600 IN CNAME alias2.example.\nalias2.example. 3600 IN CNAME host1.example.\nhost1.example. 3600 IN A 192.0.2.1\n"},
		{"alias1.example CNAME", "NOERROR aa\nalias1.example. 3600 IN CNAME alias2.example.\n"},
		{"alias2.example MX", "NOERROR aa\nalias2.example. 3600 IN CNAME host1.example.\n" + soa},
		{"dangling.example A", "NXDOMAIN aa\ndangling.example. 3600 IN CNAME nothing.host1.example.\n" + soa},
		{"loop1.example A", "SERVFAIL\n"},
		{"x.wild.example A", "NOERROR aa\nhost1.example. 3600 IN A 192.0.2.1\nx.wild.example. 3600 IN CNAME host1.example.\n"},
		{"out.example A", "NOERROR aa\nout.example. 3600 IN CNAME www.example.org.\nwww.example.org. 9 IN A 198.51.100.1\n"},
		{"tocut.example A", "NOERROR aa\ntocut.example. 3600 IN CNAME www.subdel.example.\n" + cut + glue},
		// DNAME, RFC 6672.
		{"dname.example DNAME", "NOERROR aa\ndname.example. 3600 IN DNAME target.example.\n"},
		{"dname.example A", nodata},
		{"a.dname.example A", "NOERROR aa\na.dname.example. 3600 IN CNAME a.target.example.\na.target.example. 3600 IN A 192.0.2.7\ndname.example. 3600 IN DNAME target.example.\n"},
		{"b.dname.example A", "NXDOMAIN aa\nb.dname.example. 3600 IN CNAME b.target.example.\ndname.example. 3600 IN DNAME target.example.\n" + soa},
		{"a.dname.example CNAME", "NOERROR aa\na.dname.example. 3600 IN CNAME a.target.example.\ndname.example. 3600 IN DNAME target.example.\n"},
		{"b.dname.example CNAME", "NOERROR aa\nb.dname.example. 3600 IN CNAME b.target.example.\ndname.example. 3600 IN DNAME target.example.\n"},
		{"no.away.example CNAME", "NOERROR aa\naway.example. 3600 IN DNAME example.org.\nno.away.example. 3600 IN CNAME no.example.org.\n"},
		{"www.away.example A", "NOERROR aa\naway.example. 3600 IN DNAME example.org.\nwww.away.example. 3600 IN CNAME www.example.org.\nwww.example.org. 9 IN A 198.51.100.1\n"},
		{strings.Repeat(strings.Repeat("x", 49)+".", 4) + strings.Repeat("y", 39) + ".dname.example A",
			"YXDOMAIN aa\ndname.example. 3600 IN DNAME target.example.\n"},
		// Not ours.
		{"example.net A", "none\n"},
		{"host1.example A CH", "none\n"},
	}
	p := plugintest.New(t, "example", "file testdata/db.example", Parse)
	outside := plugintest.Records(t, "www.example.org. 9 A 198.51.100.1")
	for _, tt := range tests {
		t.Run(tt.question, func(t *testing.T) {
			q := plugintest.Query(t, tt.question)
			q.Ask = func(ctx context.Context, q *plugin.Query, name string, qtype uint16) (*wire.Msg, error) {
				if plugin.InZone("example.", name) {
					return p.Serve(ctx, q.With(name, qtype, q.Class), nil)
				}
				return outside(ctx, q.With(name, qtype, q.Class))
			}
			if diff := cmp.Diff(tt.want, plugintest.Serve(t, p, q, nil)); diff != "" {
				t.Errorf("answer (-want +got):\n%s", diff)
			}
		})
	}
}

func TestFallthrough(t *testing.T) {
	next := plugintest.Records(t, "none.deep.example. 5 A 192.0.2.99")
	for text, want := range map[string]string{
		"file testdata/db.example":                                  nx,
		"file testdata/db.example {\n fallthrough\n}":               "NOERROR\nnone.deep.example. 5 IN A 192.0.2.99\n",
		"file testdata/db.example {\n fallthrough host1.example\n}": nx,
	} {
		if got := plugintest.Serve(t, plugintest.New(t, "example", text, Parse),
			plugintest.Query(t, "none.deep.example A"), next); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// TestAliasElsewhere: another block may have the target of an alias that the zone lacks or delegates.
func TestAliasElsewhere(t *testing.T) {
	p := plugintest.New(t, "example", "file testdata/db.example", Parse)
	for alias, target := range map[string]string{
		"dangling.example.": "nothing.host1.example.", "tocut.example.": "www.subdel.example.",
	} {
		q, other := plugintest.Query(t, alias+" A"), plugintest.Records(t, target+" 9 A 198.51.100.1")
		q.Ask = func(ctx context.Context, q *plugin.Query, name string, qtype uint16) (*wire.Msg, error) {
			return other(ctx, q.With(name, qtype, q.Class))
		}
		want := fmt.Sprintf("NOERROR aa\n%s 3600 IN CNAME %s\n%[2]s 9 IN A 198.51.100.1\n", alias, target)
		if got := plugintest.Serve(t, p, q, nil); got != want {
			t.Errorf("answer %q, want %q", got, want)
		}
	}
}

// TestIncludeChanges: an included file counts like the zone file, at any depth, also for a second directive and
// after it was faulty or missing.
func TestIncludeChanges(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) { plugintest.Write(t, filepath.Join(dir, name), text) }
	write("db", soaLine+"$INCLUDE outer\n")
	write("outer", "$INCLUDE inner\n")
	write("inner", "a A 192.0.2.1\n")
	b := plugintest.Run(t, strings.Repeat("file "+dir+"/db example {\n reload 0\n}\n", 2), plugin.Env{},
		map[string]plugintest.ParseFunc{"file": Parse})
	check := func(want, problem string) (z *zone) {
		t.Helper()
		for f := range plugin.Select[*file](b.Plugins) {
			c := f.served.Load().content["example."]
			plugintest.WaitFor(t, "the first read", func() bool { return !c.Reading() })
			c.Refresh()
			z = c.Now()
			a := z.lookup("a.example.", wire.TypeA, false)
			if got, said := plugintest.Data(&a.Msg), b.Problems(); got != want ||
				!strings.Contains(said, problem) || problem == "" && said != "" {
				t.Fatalf("answer %s and problem %q, want %s and %q", got, said, want, problem)
			}
		}
		return z
	}
	if first := check("192.0.2.1", ""); check("192.0.2.1", "") != first {
		t.Error("the zone was read again without a change")
	}
	write("inner", "a A 192.0.2.2\n")
	check("192.0.2.2", "")
	write("inner", "a A 192.0.2\n")
	check("192.0.2.2", "inner: dns: bad A")
	write("inner", "a A 192.0.2.3\n")
	check("192.0.2.3", "")
	write("outer", "$INCLUDE later\n")
	check("192.0.2.3", "no such file")
	write("later", "a A 192.0.2.4\n")
	check("192.0.2.4", "")
}

// TestReload: a new file counts, a faulty or missing one changes nothing but
// the status.
func TestReload(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	zone := func(serial int, rest string) string {
		return fmt.Sprintf("$ORIGIN example.\n@ 60 SOA ns h %d 1 2 3 4\n%s", serial, rest)
	}
	var problem string
	ps, s := plugintest.Setup(t, "example", "file "+path, map[string]plugintest.ParseFunc{"file": Parse})
	f := ps[0].Plugin.(*file)
	f.Attach(plugin.Env{Zones: s.Zones, Note: func(_ string, err error, _ string) {
		problem = ""
		if err != nil {
			problem = strings.ReplaceAll(err.Error(), path, "FILE")
		}
	}}.Filled())
	ask := func() string {
		return strings.TrimSpace(strings.ReplaceAll(plugintest.Serve(t, f, plugintest.Query(t, "a.example A"), nil),
			"\n", "|"))
	}
	if got := ask(); got != "SERVFAIL|" || problem != "open FILE: no such file or directory" {
		t.Errorf("without a file: %s, %s", got, problem)
	}
	const first = "NOERROR aa|a.example. 60 IN A 192.0.2.1|"
	for _, step := range []struct{ text, answer, problem string }{
		{zone(1, "a 60 A 192.0.2.1\n"), first, ""},
		{zone(2, "a 60 A 192.0.2\n"), first, `FILE: dns: bad A A: "192.0.2" at line: 3:14`},
		{zone(3, "a A 192.0.2.2\na CNAME b\n"), first,
			"a.example.: a CNAME must be the only record (RFC 1034 section 3.6.2), remove it or the others"},
		{"a.example. 60 A 192.0.2.5\n", first, "example. has no SOA record of its own"},
		{zone(4, "a.example.org. A 192.0.2.2\n"), first, "a.example.org. is outside of example."},
		{zone(5, "a 60 A 192.0.2.6\n"), "NOERROR aa|a.example. 60 IN A 192.0.2.6|", ""},
	} {
		plugintest.Write(t, path, step.text)
		f.served.Load().content["example."].Refresh()
		if got := ask(); got != step.answer || problem != step.problem {
			t.Errorf("after %q:\nanswer %s, problem %s\nwant   %s, problem %s", step.text, got, problem, step.answer,
				step.problem)
		}
	}
}

// TestTransfer: the records are those of the file, the SOA first.
func TestTransfer(t *testing.T) {
	f := plugintest.New(t, "example", "file testdata/db.example", Parse).(*file)
	rrs, ok := f.Transfer("example.")
	if !ok || len(rrs) != 27 || rrs[0].Header().Rrtype != wire.TypeSOA {
		t.Fatalf("%d records, %v", len(rrs), ok)
	}
	if slices.ContainsFunc(rrs[1:], func(rr wire.RR) bool { return rr.Header().Rrtype == wire.TypeSOA }) {
		t.Error("the SOA is there twice")
	}
	if again, _ := f.Transfer("example."); &again[0] != &rrs[0] {
		t.Error("an unchanged zone is sorted again")
	}
	if _, ok := f.Transfer("example.org."); ok {
		t.Error("transfers a zone that it does not have")
	}
}

func TestParse(t *testing.T) {
	got := plugintest.Errors(t, "file\nfile db a:b {\n reload often\n transfer to *\n no_reload\n refresh 5\n}",
		map[string]plugintest.ParseFunc{"file": Parse})
	want := []string{
		"Nodefile:2: .: file: wrong number of arguments, write `file FILE [ZONE...]`",
		"Nodefile:3: .: file a:b: not a zone, write a domain name or a prefix",
		"Nodefile:4: .: file: reload often: not a duration of at least 0s, write it like 10s",
		"Nodefile:5: .: file: transfer is a directive of its own, write `transfer { to … }`",
		"Nodefile:6: .: file: no_reload is gone, write `reload 0`",
		`Nodefile:7: .: file: unknown option "refresh", use one of: reload, reload_by_mtime, fallthrough`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("errors (-want +got):\n%s", diff)
	}
}

// FuzzLoad: no zone file panics, and what is read answers every name in it.
func FuzzLoad(f *testing.F) {
	text, err := os.ReadFile("testdata/db.example")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(string(text))
	f.Add("@ SOA a b 1 2 3 4 5\n* DNAME .\n*.* NS a\n\\000 CNAME @\n")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(strings.ToUpper(text), "$") {
			return // $GENERATE makes many records, $INCLUDE reads files
		}
		z, err := load(strings.NewReader(text), "example.", "db", plugin.Stamps{})
		if err != nil {
			return
		}
		for name := range z.names {
			for _, n := range []string{name, "x." + name} {
				for _, qtype := range []uint16{wire.TypeA, wire.TypeCNAME, wire.TypeDS, wire.TypeSOA} {
					a := z.lookup(n, qtype, true)
					m := wire.Msg{Answer: a.Answer, Ns: a.Ns, Extra: a.Extra}
					_ = m.String()
				}
			}
		}
	})
}

// TestLargeSet: a name with very many records is read in proportion, and what is
// written twice counts once.
func TestLargeSet(t *testing.T) {
	const n = 20_000
	var text strings.Builder
	text.WriteString("@ 60 SOA ns h 1 1 2 3 4\n@ 60 SOA ns h 1 1 2 3 4\nmany 60 TXT X\nmany 60 TXT x\nmany 60 TXT x\n")
	for range 2 {
		for i := range n {
			fmt.Fprintf(&text, "many 60 A 10.%d.%d.%d\n", i>>16, i>>8&0xFF, i&0xFF)
		}
	}
	z, err := load(strings.NewReader(text.String()), "example.", "db", plugin.Stamps{})
	if err != nil {
		t.Fatal(err)
	}
	if want := 1 + 2 + n; z.count != want || len(z.records()) != want {
		t.Errorf("%d records counted, %d there, want %d", z.count, len(z.records()), want)
	}
}

// TestEscapes: a name is found however the file writes it.
func TestEscapes(t *testing.T) {
	z, err := load(strings.NewReader(`@ SOA ns hostmaster 1 7200 600 3600000 600
_ipp._tcp PTR My\032Printer._ipp._tcp
My\032Printer._ipp._tcp SRV 0 0 631 \072ost
\104ost A 192.0.2.1
to CNAME My\032Printer._ipp._tcp
`), "example.", "db", plugin.Stamps{})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"My Printer._ipp._tcp.example.", "to.example."} {
		// The name as it is in a question.
		m := new(wire.Msg).SetQuestion(strings.ReplaceAll(name, " ", `\032`), wire.TypeSRV)
		packed, err := m.Pack()
		if err == nil {
			err = m.Unpack(packed)
		}
		if err != nil {
			t.Fatal(err)
		}
		a := z.lookup(wire.CanonicalName(m.Question[0].Name), wire.TypeSRV, false)
		if n := len(a.Answer); n == 0 || a.Answer[n-1].Header().Rrtype != wire.TypeSRV || len(a.Extra) != 1 {
			t.Errorf("%s: %v", name, &a.Msg)
		}
	}
}

// Parentheses, and line ends and comments between them, separate words without indentation.
func TestParentheses(t *testing.T) {
	for text, want := range map[string]string{
		"SRV (\n1\n2\n3\nb\n)":                "SRV 1 2 3 b.example.",
		"SRV (1;a \"(\n2;b\n3;c\nns\n) ; d":   "SRV 1 2 3 ns.example.",
		"MX(1)b":                              "MX 1 b.example.",
		"A (192.0.2.1)":                       "A 192.0.2.1",
		"TXT (a\nb)":                          `TXT "a" "b"`,
		"TXT (\"(;\\\"\"\n\"b\" c\\(d)":       `TXT "(;\"" "b" "c(d"`,
		"TXT ( ; note\n types in )":           `TXT "types" "in"`,
		"SSHFP 1 1 (AB\nCD)":                  "SSHFP 1 1 ABCD",
		"CAA (0\nissue\n\"ca.test\")":         `CAA 0 issue "ca.test"`,
		"HTTPS (1 .\nalpn=\"h2\"\nport=1)":    `HTTPS 1 . alpn="h2" port="1"`,
		"NAPTR (1\n2\n\"u\"\n\"s\"\n\"\"\n.)": `NAPTR 1 2 "u" "s" "" .`,
	} {
		included := filepath.Join(t.TempDir(), "included")
		plugintest.Write(t, included, "a "+text+"\n")
		for _, rest := range []string{"a " + text, "$INCLUDE " + included} {
			z, err := parse([]byte("@ SOA ns root (\n1\n2\n3\n4\n5\n)\n \t; note\n"+rest+"\n"), "example.", "db", plugin.Stamps{})
			if err != nil {
				t.Errorf("%q: %v", text, err)
			} else if got := strings.Join(strings.Fields(z.records()[1].String())[3:], " "); got != want || z.soa.Retry != 3 {
				t.Errorf("%q: got %s and %s, want %s", text, got, z.soa, want)
			}
		}
	}
}
