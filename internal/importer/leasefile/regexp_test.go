package leasefile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The cases follow Pi-hole's manual, "Regex blocking".
func TestPiholeRegexp(t *testing.T) {
	for text, want := range map[string]string{
		`^ad([sxv]?[0-9]*|system)[_.-]([^.[:space:]]+\.){1,}`: `/^ad([sxv]?[0-9]*|system)[_.-]([^.[:space:]]+\.){1,}/`,
		`^abc$;querytype=!A,aaaa;invert`:                      `/^abc$/$dnstype=~A|~AAAA,invert`,
		`.*;querytype=ANY;reply=refused`:                      `/.*/$dnstype=ANY`,
		`(?#why)\<ads\>`:                                      `/\bads\b/`,
		`*.ads.com|(*x[\d.]\*)`:                               `/.ads.com|(x[\\d.]\*)/`,

		`(a)\1`: "back-references", `(ads){~2}`: "approximate", `a;reply=1.2.3.4`: "redirects", `a[b`: "bracket",
		`a;querytype=OTHER`: "not a type", `a;b`: "no such option",
	} {
		got, _, err := piholeRegexp(text)
		if err != nil && strings.Contains(err.Error(), want) || err == nil && got == want {
			continue
		}
		t.Errorf("%s: %s (%v), want %s", text, got, err, want)
	}
}

func TestPihole4(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"setupVars.conf": "PIHOLE_DNS_1=9.9.9.9\n", "adlists.list": "https://lists.example/ads\n",
		"whitelist.txt": "google.com\n# later\n", "blacklist.txt": "ads.example\n", "regex.list": "(^|\\.)x\\.example$\n^track\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c, err := Read([]string{dir}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, s := range c.Settings {
		if s.Rule != nil {
			got = append(got, s.Rule.Action()+" "+s.Rule.Name)
		} else if s.Blocklist != nil {
			got = append(got, "list as "+s.Blocklist.Syntax)
		}
	}
	want := []string{"list as pihole", "block |ads.example^", "block x.example", "block /^track/", "allow |google.com^"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
