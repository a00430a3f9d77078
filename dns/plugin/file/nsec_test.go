package file

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
)

// TestProofs follows RFC 4035 section 3.1.3. The signatures are placeholders: the server does not check them.
func TestProofs(t *testing.T) {
	text := soaLine + `a A 192.0.2.1
x.b A 192.0.2.2
*.c CNAME a
open NS ns.example.net.
safe NS ns.example.net.
safe DS 1 8 2 AB
*.w A 192.0.2.3
m.w A 192.0.2.4
`
	chain := []string{"@", "a", "x.b", "*.c", "open", "safe", "*.w", "m.w", "@"}
	for i, name := range chain[:len(chain)-1] {
		text += fmt.Sprintf("%s NSEC %s NSEC\n%[1]s RRSIG NSEC 8 2 60 20300101000000 20200101000000 1 @ AAAA\n",
			name, chain[i+1])
	}
	path := filepath.Join(t.TempDir(), "db")
	plugintest.Write(t, path, text)
	p := plugintest.New(t, "example", "file "+path, Parse)
	for _, c := range []struct{ what, question, want string }{
		{"data", "a.example A", ""},
		{"no such type", "a.example TXT", "a"},
		{"empty non-terminal", "b.example A", "a"},
		{"no such name, and no wildcard", "p.example A", "example. open"},
		{"one record proves both", "0.example A", "example."},
		{"after the last name", "z.example A", "example. m.w"},
		{"labels sort by their bytes", `\200.example A`, "example. m.w"},
		{"wildcard", "n.w.example A", "m.w"},
		{"wildcard without the type", "n.w.example TXT", "*.w m.w"},
		{"alias from a wildcard, without the type", "n.c.example TXT", "*.c a"},
		{"delegation without DS", "www.open.example A", "open"},
		{"delegation with DS", "www.safe.example A", ""},
	} {
		for _, do := range []bool{true, false} {
			q := plugintest.Query(t, c.question)
			q.DO = do
			m, err := p.Serve(t.Context(), q, nil)
			if err != nil {
				t.Fatal(err)
			}
			owners := make(map[uint16][]string)
			for _, rr := range m.Ns {
				h := rr.Header()
				owners[h.Rrtype] = append(owners[h.Rrtype], strings.TrimSuffix(h.Name, ".example."))
			}
			want := c.want
			if !do {
				want = ""
			}
			for _, rrtype := range []uint16{wire.TypeNSEC, wire.TypeRRSIG} {
				if got := strings.Join(slices.Sorted(slices.Values(owners[rrtype])), " "); got != want {
					t.Errorf("%s, DO %t: %s of %q, want %q", c.what, do, wire.Type(rrtype), got, want)
				}
			}
		}
	}
	if got := plugintest.Serve(t, p, plugintest.Query(t, "*.c.example RRSIG"), nil); !strings.HasPrefix(got,
		"NOERROR aa\n*.c.example. 3600 IN RRSIG NSEC") {
		t.Errorf("signatures beside an alias: %s", got)
	}
}
