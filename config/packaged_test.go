package config

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestPackagedServerBlock(t *testing.T) {
	data, err := os.ReadFile("../packaging/Nodefile")
	if err != nil {
		t.Fatal(err)
	}
	data = regexp.MustCompile(`    (cluster_upstreams|blocklist)\n`).ReplaceAll(data, nil) // as 0.4.0 packaged it
	const both = "cluster_upstreams blocklist"
	for name, c := range map[string]struct{ old, now, want string }{
		"unchanged":          {want: both},
		"released cache":     {regexp.MustCompile(`cache \{[^}]*\}`).FindString(string(data)), "cache 30", both},
		"open metrics":       {"prometheus 127.0.0.1:9153", "prometheus :9153", both},
		"one more directive": {"    loop\n", "    loop\n    log\n", both},
		"own upstream":       {"forward . /etc/resolv.conf", "forward . 192.0.2.1", ""},
		"a directive less":   {"    loop\n", "", ""},
		"only blocking":      {"    loop\n", "    loop\n    blocklist\n", "blocklist"},
	} {
		cfg, err := Parse("Nodefile", strings.NewReader(strings.Replace(string(data), c.old, c.now, 1)), docsEnv())
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var has []string
		for _, d := range cfg.Servers[0].Directives {
			if d.Name == "cluster_upstreams" || d.Name == "blocklist" {
				has = append(has, d.Name)
			}
		}
		if got := strings.Join(has, " "); got != c.want {
			t.Errorf("%s: the block has %q, want %q", name, got, c.want)
		}
	}
}
