package namelist

import (
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
)

func (t *Table) lookup(name string) (best Action, line int) {
	for scope := Exact; name != ""; scope = Subdomains {
		if a, l := t.Find(KeyOf([]byte(name)), scope); a > best {
			best, line = a, l
		}
		_, name, _ = strings.Cut(name, ".")
	}
	return best, line
}

// blocks lists which of a.test, x.a.test, xa.test and b.test a text blocks.
var formats = []struct {
	text, blocks string
	skipped      reason
}{
	{"0.0.0.0 a.test", "a", used},
	{"127.0.0.1\tA.Test. b.test # x.a.test", "a b", used},
	{":: a.test#see b.test", "a", used},
	{"0 a.test ; b.test", "a", used},
	{"0.0.0.0 a.test ##b.test", "a", used},
	{"0.0.0.0 a.test - tracker of b.test", "a", noName},
	{"0.0.0.0 *.a.test", "a x.a", used},
	{"127.0.0.1 localhost local\nfe80::1%lo0 localhost\n0.0.0.0 0.0.0.0\n255.255.255.255 broadcasthost", "", used},
	{"192.0.2.1 a.test", "", redirect},

	{"a.test", "a x.a", used},
	{"\ufeff a.test ## remark\r\nb.test\r", "a x.a b", used},
	{"*.a.test", "a x.a", used},
	{"*.test", "a x.a xa b", used},
	{"test", "", noName},
	{"192.0.2.1", "", noName},
	{"a.test is down", "", noName},
	{"*", "", noName},
	{"*.", "", noName},
	{"*a.test", "", pattern},
	{"https://a.test/ads", "", pattern},
	{`(^|\.)a\.test$`, "", pattern},

	{"[Adblock Plus 2.0]\n! b.test\n# b.test\n||a.test^", "a x.a", used},
	{"|a.test^|", "a", used},
	{"||*.a.test^", "x.a", used},
	{"||test^\n@@||a.test^", "xa b", used},
	{"||a.test^$important\n@@||a.test^\n@@||x.a.test^$important", "a", used},
	{"||a.test^$badfilter\n||a.test^\n||b.test^", "b", used},
	{"||a.test^$third-party", "", modifier},
	{"||test^$denyallow=a.test", "", modifier},
	{"||a.test^$important,dnstype=AAAA", "", modifier},
	{"||a.test/ads^", "", pattern},
	{"||a.test^*/ads", "", pattern},
	{"||a.test^;ads=", "", pattern},
	{"||a.test", "", pattern},
	{"/a.test/", "", pattern},
	{"[Adblock]\na.test.", "", pattern},
	{"a.test##.banner", "", cosmetic},
	{"a.test,b.test#@#div > a", "", cosmetic},
	{"a.test#$#body { color: red; }", "", cosmetic},
	{"a.test ##.banner", "", cosmetic},
	{"a.test$$script", "", pattern},

	{"address=/a.test/b.test/0.0.0.0", "a x.a b", used},
	{"address=/.a.test/#\nserver=/x.a.test/#", "a", used},
	{"local=/*.a.test/\nserver=/b.test/", "x.a b", used},
	{"server=/a.test/127.0.0.1", "", redirect},
	{"address=/a.test/192.0.2.1", "", redirect},
	{"address=/#/", "", noName},
	{"ipset=/a.test/", "", pattern},

	{"$TTL 60\n@ IN SOA b.test. root ( ; (sic)\n 1 ; serial\n 2 3 4 5 )\n  NS b.test.\na.test CNAME .", "a", used},
	{"*.a.test 1h IN CNAME *. ; b.test\nb.test A 0.0.0.0", "x.a b", used},
	{"*.test CNAME rpz-drop.\na.test CNAME rpz-passthru.", "x.a xa b", used},
	{"rpz.example. 60 IN SOA ns root 1 2 3 4 5\na.test.rpz.example. 60 IN CNAME .\nb.test CNAME .", "a b", used},
	{"$ORIGIN .\nrpz SOA ns root 1 2 3 4 5\n$ORIGIN test.rpz.\nb CNAME .\n$ORIGIN a\n* CNAME .", "x.a b", used},
	{"a.test.rpz-nsdname CNAME .", "", trigger},
	{"a.test CNAME safe.example.", "", redirect},
}

func TestFormats(t *testing.T) {
	for _, c := range formats {
		table, err := Read(strings.NewReader(c.text+"\n||bücher.example^"), Format{})
		if err != nil {
			t.Fatalf("%q: %v", c.text, err)
		}
		var blocked []string
		for _, name := range []string{"a", "x.a", "xa", "b"} {
			if a, _ := table.lookup(name + ".test"); a.Blocks() {
				blocked = append(blocked, name)
			}
		}
		var skipped reason
		for _, r := range table.Reasons {
			skipped += reason(r.Reason)
		}
		if got := strings.Join(blocked, " "); got != c.blocks || skipped != c.skipped {
			t.Errorf("%q blocks %q and skips %q, want %q and %q", c.text, got, skipped, c.blocks, c.skipped)
		}
		if _, line := table.lookup("xn--bcher-kva.example"); line != strings.Count(c.text, "\n")+2 {
			t.Errorf("%q: the next line has the number %d", c.text, line)
		}
	}
}

// endless is a list of comments without an end.
type endless struct{}

func (endless) Read(b []byte) (int, error) {
	return copy(b, strings.Repeat("#", len(b)-1)+"\n"), nil
}

func TestRefused(t *testing.T) {
	for text, want := range map[string]string{
		"# nothing\n":                  "it is empty",
		"root:secret:0:0\n":            "it has no usable entry: 1 line skipped (line 1: not a domain name)",
		"\n<h1>\na.test\n</h1>":        "it is an HTML page, not a list",
		"a.test\n<HTML>":               "it is an HTML page, not a list",
		"a\x00\n\x00b\x00\n\x00":       "it has NUL bytes, as in a damaged file, UTF-32, or UTF-16 without a byte-order mark: save the file as UTF-8",
		strings.Repeat("a", maxLine+1): "line 1 is longer than the limit of 1 MiB",
	} {
		if _, err := Read(strings.NewReader(text), Format{}); fmt.Sprint(err) != want {
			t.Errorf("%.20q: %v, want %s", text, err, want)
		}
	}
	if _, err := read(io.MultiReader(strings.NewReader("a.test\n"), endless{}), Format{}, 1<<20); err != ErrTooLong {
		t.Errorf("a list without an end: %v", err)
	}
}

func hostsFile(names int) string {
	var text strings.Builder
	for i := range names {
		fmt.Fprintf(&text, "0.0.0.0 ads.site-%d.test\n", i)
	}
	return text.String()
}

func TestLargeList(t *testing.T) {
	const names = 20_000
	text := hostsFile(names)
	table, err := Read(strings.NewReader(strings.ReplaceAll(text, "\n", "\r\n")+text), Format{})
	if err != nil || table.Entries != names {
		t.Fatalf("want %d entries without the duplicates: %v", names, err)
	}
	for i := range 2 * names {
		a, line := table.lookup(fmt.Sprintf("ads.site-%d.test", i))
		if a.Blocks() != (i < names) || a.Blocks() && line != i+1 {
			t.Fatalf("name %d: action %d in line %d", i, a, line)
		}
	}
}

// FuzzRead: no text blocks a name that it lacks, and the result does not depend on how the text arrives.
func FuzzRead(f *testing.F) {
	for _, c := range formats {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		table, err := Read(strings.NewReader(text), Format{})
		if err != nil {
			return
		}
		if a, line := table.lookup("www.not-in-any-list"); a != None && !strings.Contains(text, "not-in-any-list") {
			t.Errorf("line %d matches every name", line)
		}
		if slow, err := Read(iotest.OneByteReader(strings.NewReader(text)), Format{}); err == nil && !reflect.DeepEqual(slow, table) {
			t.Errorf("at once %+v, byte by byte %+v", table, slow)
		}
	})
}

func BenchmarkRead(b *testing.B) {
	text := hostsFile(1_000_000)
	b.SetBytes(int64(len(text)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Read(strings.NewReader(text), Format{}); err != nil {
			b.Fatal(err)
		}
	}
}
