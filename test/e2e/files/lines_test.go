package files

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/dns/plugin"
	zonefile "nodenet/dns/plugin/file"
	"nodenet/dns/plugin/hosts"
	"nodenet/dns/plugin/plugintest"
	"nodenet/spec"
	"nodenet/spec/word"
)

// TestUsedWithANotice: what release 36ac6160 used is still used, and the doubtful lines are told.
func TestUsedWithANotice(t *testing.T) {
	host := asking("hosts %s", hosts.Parse, "www.example A")
	for _, tt := range []struct {
		name, text string
		read       func(*testing.T, string) (string, error)
		want       string
		notice     []string
	}{
		{"hosts", "192.0.2.300 a\n\n192.0.2.1 www.example b\xfcro\nads.example\n192.0.2.4\n192.0.2.5 a,b\n", host, "192.0.2.1",
			[]string{"5 lines skipped", `line 1: "192.0.2.300" is not an address`, "line 3:", "Latin-1", "and 2 more"}},
		{"zone", soa + "www A 192.0.2.3\nt TXT \"B\xfcro\"\n", asking("file %s", zonefile.Parse, "www.example A"),
			"192.0.2.3", []string{"line 3:", "Latin-1"}},
		{"resolv.conf", "namserver 192.0.2.1\nnameserver 192.0.2.2\nnameserver dns.example\noptions ndots:2\n", resolvConf,
			"[192.0.2.2]", []string{"2 lines skipped", "line 1:", "line 3:"}},
		{"Nodefile", "service web {\n port 80\n}\n. {\n hosts /etc/b\xfcro\n}\n", nodefile, "[web]", []string{":5:", "Latin-1"}},
		{"Nodefile with a stray CR", "# a\rnote {\nservice web {\n port 80\n}\n", nodefile, "[web]", []string{"CR without LF"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := tt.read(t, write(t, tt.text))
			if !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			says(t, err, tt.notice...)
		})
	}
	if _, err := host(t, write(t, "wrong\n")); !errors.As(err, new(plugin.Notice)) {
		t.Errorf("a skipped line makes the status red: %v", err)
	}
}

func TestQuotedTextStays(t *testing.T) {
	c, err := config.Parse("Nodefile", strings.NewReader(". {\n hosts \"/a\u00a0“b”\"\n}\n"), config.Env{Hostname: "n"})
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Servers[0].Directives[0].Args[0]; got != "/a\u00a0“b”" {
		t.Errorf("got %q", got)
	}
}

func TestChain(t *testing.T) {
	cert, key := plugintest.Certificate(t, "a.example")
	one := content(t, cert)
	for name, text := range map[string]string{
		"joined without a line end": strings.TrimSpace(one) + one,
		"indented":                  strings.ReplaceAll("\n"+one+one, "\n", "\n  "),
	} {
		if got, err := chain(write(t, text), key); got != "2 certificates" || err != nil {
			t.Errorf("%s: %s, %v", name, got, err)
		}
	}
	got, err := chain(write(t, one+one[:100]), key)
	if says(t, err, "1 of 2 blocks skipped"); got != "1 certificates" {
		t.Errorf("with a block that is cut off: %s", got)
	}
	_, err = chain(write(t, "\x30\x82\x01\xff"), key)
	says(t, err, "DER")
}

func TestInternationalNames(t *testing.T) {
	const typed, sent = "Bücher.example", "xn--bcher-kva.example"
	zone := func(question string) (string, error) {
		return asking("file %s", zonefile.Parse, question)(t,
			write(t, soa+"Bücher A 192.0.2.1\nwww CNAME bücher\nBüro._ipp._tcp TXT printer\n"))
	}
	for name, read := range map[string]func() (any, error){
		"host name":  func() (any, error) { return word.Domain(typed) },
		"decomposed": func() (any, error) { return word.Domain("bu\u0308cher.example") },
		"join":       func() (any, error) { return word.HostPort(typed + ":7946") },
		"record":     func() (any, error) { return spec.ParseName(typed, "", "192.0.2.1") },
		"zone key":   func() (any, error) { return plugin.ParseZone(typed) },
		"zone file":  func() (any, error) { return zone("www.example A") },
		"search":     func() (any, error) { return resolvConf(t, write(t, "search "+typed)) },
		"route": func() (any, error) {
			r, err := spec.ParseIngressRoute("*." + typed + "/a")
			return r.Host, err
		},
		"hosts": func() (any, error) {
			return asking("hosts %s", hosts.Parse, "1.2.0.192.in-addr.arpa PTR")(t, write(t, "192.0.2.1 "+typed))
		},
	} {
		if got, err := read(); err != nil || !strings.Contains(fmt.Sprint(got), sent) {
			t.Errorf("%s: got %v, %v; want %s", name, got, err, sent)
		}
	}
	if got, _ := zone(`b\195\188ro._ipp._tcp.example TXT`); !strings.Contains(got, "printer") {
		t.Errorf("the instance of a service is not in UTF-8: %s", got)
	}
	_, err := word.Domain("my–host.example")
	says(t, err, "U+2013")
	says(t, (&spec.Service{Name: "a", Namespace: "b", External: typed}).Validate(), "write "+sent)
}
