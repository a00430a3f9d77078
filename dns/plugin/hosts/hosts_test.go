package hosts

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
)

func TestServe(t *testing.T) {
	file := filepath.Join(t.TempDir(), "hosts")
	plugintest.Write(t, file, "192.0.2.1 Web web.example.org # both\n2001:db8::1 web\n::ffff:192.0.2.2 mapped\nnonsense x\n192.0.2.3\n")
	next := plugintest.Records(t, "behind. 60 IN A 192.0.2.99")
	for _, tt := range []struct{ name, options, question, want string }{
		{"A", "", "web A", "NOERROR aa\nweb. 3600 IN A 192.0.2.1\n"},
		{"AAAA", "", "web AAAA", "NOERROR aa\nweb. 3600 IN AAAA 2001:db8::1\n"},
		{"mapped addresses are IPv4", "", "mapped A", "NOERROR aa\nmapped. 3600 IN A 192.0.2.2\n"},
		{"another type", "", "mapped AAAA",
			"NOERROR aa\nauthority mapped. 30 IN SOA ns.dns.mapped. hostmaster.mapped. 1 7200 1800 86400 30\n"},
		{"unknown", "", "lost A", "NXDOMAIN aa\nauthority . 30 IN SOA ns.dns. hostmaster. 1 7200 1800 86400 30\n"},
		{"reverse", "", "1.2.0.192.in-addr.arpa PTR",
			"NOERROR aa\n1.2.0.192.in-addr.arpa. 3600 IN PTR web.\n1.2.0.192.in-addr.arpa. 3600 IN PTR web.example.org.\n"},
		{"no reverse", "no_reverse\nfallthrough", "1.2.0.192.in-addr.arpa PTR",
			"NXDOMAIN\nauthority example. 30 IN SOA ns.dns.example. hostmaster.example. 1 7200 1800 86400 30\n"},
		{"unknown reverse goes on", "", "9.2.0.192.in-addr.arpa PTR",
			"NXDOMAIN\nauthority example. 30 IN SOA ns.dns.example. hostmaster.example. 1 7200 1800 86400 30\n"},
		{"fallthrough", "fallthrough", "behind A", "NOERROR\nbehind. 60 IN A 192.0.2.99\n"},
		{"fallthrough of another zone", "fallthrough example.org", "behind A",
			"NXDOMAIN aa\nauthority . 30 IN SOA ns.dns. hostmaster. 1 7200 1800 86400 30\n"},
		{"a line in the block", "192.0.2.7 extra\nttl 60", "extra A", "NOERROR aa\nextra. 60 IN A 192.0.2.7\n"},
		{"another class", "", "web A CH",
			"NXDOMAIN\nauthority example. 30 IN SOA ns.dns.example. hostmaster.example. 1 7200 1800 86400 30\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := plugintest.New(t, ".", "hosts "+file+" {\n"+tt.options+"\n}", Parse)
			if diff := gocmp.Diff(tt.want, plugintest.Serve(t, p, plugintest.Query(t, tt.question), next)); diff != "" {
				t.Errorf("%s (-want +got):\n%s", tt.question, diff)
			}
		})
	}
}

// TestRoot: FILE is relative to `root`.
func TestRoot(t *testing.T) {
	dir := t.TempDir()
	plugintest.Write(t, filepath.Join(dir, "names"), "192.0.2.1 web\n")
	ps, s := plugintest.Setup(t, ".", "hosts names",
		map[string]plugintest.ParseFunc{"hosts": func(s *plugin.Setup, d config.Directive) plugin.Plugin {
			s.Root = dir
			return Parse(s, d)
		}})
	if err := s.Err(); err != nil {
		t.Fatal(err)
	}
	ps[0].Plugin.(plugin.Attacher).Attach(plugin.Env{}.Filled())
	if got, want := plugintest.Serve(t, ps[0].Plugin, plugintest.Query(t, "web A"),
		nil), "NOERROR aa\nweb. 3600 IN A 192.0.2.1\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestRefresh: a file that changes counts. When it goes, its last content stays
// and the status shows that.
func TestRefresh(t *testing.T) {
	file := filepath.Join(t.TempDir(), "hosts")
	plugintest.Write(t, file, "192.0.2.1 web\n")
	ps, _ := plugintest.Setup(t, ".", "hosts "+file, map[string]plugintest.ParseFunc{"hosts": Parse})
	h := ps[0].Plugin.(*hosts)
	var problem error
	h.Attach(plugin.Env{Note: func(_ string, err error, _ string) { problem = err }}.Filled())
	h.file.Wait(t.Context())
	if !h.Holds("web.") || !h.Holds("1.2.0.192.in-addr.arpa.") || h.Holds("db.") {
		t.Error("the file was not read")
	}
	plugintest.Write(t, file, "192.0.2.2 dbs\n")
	h.file.Refresh()
	if h.Holds("web.") || !h.Holds("dbs.") || problem != nil {
		t.Errorf("the changed file was not read: %v", problem)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	h.file.Refresh()
	if !h.Holds("dbs.") || !errors.Is(problem, os.ErrNotExist) {
		t.Errorf("without the file: dbs is known: %v, problem %v", h.Holds("dbs."), problem)
	}
}

// TestBlocklist: many names of one address, and many addresses of one name, take
// time and answers in proportion.
func TestBlocklist(t *testing.T) {
	const n = 20_000
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "0.0.0.0 Ads%d.example\n:: ads%[1]d.example\n", i)
		fmt.Fprintf(&text, "10.%d.%d.%d many\n", i>>16, i>>8&0xFF, i&0xFF)
	}
	file := filepath.Join(t.TempDir(), "block")
	plugintest.Write(t, file, text.String())
	h := plugintest.New(t, ".", "hosts "+file, Parse).(*hosts)
	plugintest.WaitFor(t, "the file", func() bool { return h.file.Now() != nil })
	for question, want := range map[string]int{
		"ads19999.example A": 1, "ads19999.example AAAA": 1, "many A": maxAddrs, "0.0.0.0.in-addr.arpa PTR": maxReverse, "9.0.0.10.in-addr.arpa PTR": 1,
	} {
		m, err := h.Serve(t.Context(), plugintest.Query(t, question), nil)
		if err != nil || len(m.Answer) != want {
			t.Errorf("%s: %d records, %v, want %d", question, len(m.Answer), err, want)
		}
	}
	q := plugintest.Query(t, "0.0.0.0.in-addr.arpa PTR")
	q.Trace = new(plugin.Trace)
	plugintest.Serve(t, h, q, nil)
	if got := q.Trace.Steps()[0].Origin; !strings.HasPrefix(got, file+":1, "+file+":4, ") ||
		!strings.HasSuffix(got, "and more") {
		t.Errorf("origin %s", got)
	}
}

// TestSkips: what is skipped is what Serve passes on.
func TestSkips(t *testing.T) {
	p := plugintest.New(t, ".", "hosts /dev/null example.org in-addr.arpa {\n192.0.2.1 web.example.org\nfallthrough later.example.org\n}", Parse).(*hosts)
	p.file.Wait(t.Context())
	for _, name := range []string{"web.example.org", "lost.example.org", "x.later.example.org", "other",
		"1.2.0.192.in-addr.arpa", "9.2.0.192.in-addr.arpa"} {
		for _, qtype := range []string{"A", "PTR"} {
			q := plugintest.Query(t, name+" "+qtype)
			passed := plugintest.Serve(t, p, q, nil) == "none\n"
			if got := p.Skips(q.Name, q.Type); got != passed {
				t.Errorf("%s %s: Skips says %v, Serve passes on: %v", name, qtype, got, passed)
			}
		}
	}
}

// The names of a line end at a foreign comment or a second address, and the line is counted.
func TestEndOfNames(t *testing.T) {
	for line, skipped := range map[string]int{
		"192.0.2.4 a.test // replaces nas.test":    1,
		"192.0.2.4 a.test 192.0.2.7 nas.test":      1,
		"192.0.2.4\ta.test\t2001:db8::7\tnas.test": 1,
		"192.0.2.4 a.test ; old nas.test":          1,
		"192.0.2.4 a.test; nas.test":               1,
		"192.0.2.4 a.test -- nas.test":             1,
		"192.0.2.4 a.test (was nas.test )":         1,
		"192.0.2.4 a.test # nas.test; 192.0.2.7":   0,
	} {
		got, _ := newTable([]byte(line))
		if len(got.names) != 1 || len(got.lookup("a.test.")) != 1 || got.skipped.Count != skipped {
			t.Errorf("%q: names %v and %d lines counted, want a.test and %d", line, got.names, got.skipped.Count, skipped)
		}
	}
	if got, _ := newTable([]byte("0.0.0.0 0.0.0.0\n")); got.skipped.Count > 0 {
		t.Errorf("the first line of a blocklist: %v", got.skipped.Err())
	}
}

func TestWildcards(t *testing.T) {
	file := filepath.Join(t.TempDir(), "hosts")
	plugintest.Write(t, file, "192.0.2.1 *.Apps.test. proxy.test *.bücher.test\n192.0.2.3 web*.test\n")
	b := plugintest.Run(t, "hosts "+file+" {\n192.0.2.2 db.apps.test\n2001:db8::1 *.apps.test\n}", plugin.Env{},
		map[string]plugintest.ParseFunc{"hosts": Parse})
	for query, want := range map[string]string{
		"git.apps.test A": "192.0.2.1", "git.apps.test AAAA": "2001:db8::1", "a.xn--bcher-kva.test A": "192.0.2.1",
		"db.apps.test A": "192.0.2.2", "db.apps.test AAAA": "NOERROR", "1.2.0.192.in-addr.arpa PTR": "proxy.test.",
		"apps.test A": "NXDOMAIN", "a.git.apps.test A": "NXDOMAIN", ". A": "NXDOMAIN",
	} {
		if got := plugintest.Data(b.Ask(t, query)); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
	if h := b.Plugins[0].Plugin.(*hosts); !h.Holds("git.apps.test.") || !strings.Contains(b.Problems(), "web*.test") {
		t.Errorf("the wildcard is not held, or the pattern is not reported: %q", b.Problems())
	}
}

// Debian lists the host's public name with 127.0.1.1. Docker's containers get that name from DNS.
func TestLoopbackNamesOfTheHost(t *testing.T) {
	file := filepath.Join(t.TempDir(), "hosts")
	plugintest.Write(t, file, "127.0.1.1 mail.example\n192.0.2.1 nas.example\n")
	h := plugintest.New(t, ".", "hosts "+file+" {\n127.0.0.1 ads.example\nfallthrough\n}", Parse).(*hosts)
	h.ofHost = true
	next := plugintest.Records(t, "mail.example. 60 IN A 192.0.2.25")
	for _, tt := range []struct {
		route      plugin.Route
		name, want string
	}{
		{plugin.RouteDocker, "mail.example", "192.0.2.25"},
		{plugin.RouteDefault, "mail.example", "127.0.1.1"},
		{plugin.RouteDocker, "nas.example", "192.0.2.1"},
		{plugin.RouteDocker, "ads.example", "127.0.0.1"},
	} {
		q := plugintest.Query(t, tt.name+" A")
		q.Route = tt.route
		q.Client = netip.MustParseAddrPort("127.0.0.1:40000")
		if got := plugintest.Serve(t, h, q, next); !strings.Contains(got, tt.want) {
			t.Errorf("%s on route %d: %q, want %s", tt.name, tt.route, got, tt.want)
		}
	}
}

func TestLoopbackStaysOnTheHost(t *testing.T) {
	own, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "hosts")
	plugintest.Write(t, file, "127.0.1.1 box\n127.0.0.1 ads.example "+own+"\n")
	p := plugintest.New(t, ".", "hosts "+file+" {\nfallthrough\n}", Parse)
	p.(*hosts).ofHost = true
	for _, c := range []struct{ client, name, want string }{
		{"127.0.0.1", "box", "127.0.1.1"}, {"192.168.1.20", "box", "192.168.1.11"}, {"192.168.1.20", own, "192.168.1.11"},
		{"192.168.1.20", "ads.example", "127.0.0.1"},
	} {
		q := plugintest.Query(t, c.name+" A")
		q.Client = netip.MustParseAddrPort(c.client + ":1")
		if got := plugintest.Serve(t, p, q, plugintest.Records(t, q.Name+" 60 IN A 192.168.1.11")); !strings.Contains(got, c.want) {
			t.Errorf("%s for %s: %s, want %s", c.name, c.client, got, c.want)
		}
	}
}
