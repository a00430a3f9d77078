package config

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
)

func TestClusterRangesReplaceOnlyUnwrittenOnes(t *testing.T) {
	data, err := os.ReadFile("../packaging/Nodefile")
	if err != nil {
		t.Fatal(err)
	}
	packaged := string(data)
	offered := Ranges{Pods: netip.MustParsePrefix("10.144.0.0/16"), Services: netip.MustParsePrefix("10.112.0.0/16"),
		DNS: netip.MustParseAddr("10.112.0.53")}
	const chosen, standard = " 10.112.0.0/16 10.112.0.53", " 10.96.0.0/12 10.96.0.10"
	for name, tt := range map[string]struct{ text, want string }{
		"empty":            {"", "10.144.0.0/16" + chosen},
		"packaged":         {packaged, "10.144.0.0/16" + chosen},
		"CRLF":             {strings.ReplaceAll(packaged, "\n", "\r\n"), "10.144.0.0/16" + chosen},
		"one more network": {packaged + "network b 10.60.0.0/16\n", "10.144.0.0/16" + chosen},
		"edited range":     {strings.ReplaceAll(packaged, "10.244.0.0", "10.50.0.0"), "10.50.0.0/16" + chosen},
		"edited resolver":  {strings.ReplaceAll(packaged, "10.96.0.10", "10.96.0.2"), "10.144.0.0/16 10.96.0.0/12 10.96.0.2"},
		"without marks":    {strings.ReplaceAll(packaged, autoMark, "#"), "10.244.0.0/16" + standard},
		"a VIP":            {"service a {\nport 80\nvip 10.96.0.20\n}", "10.144.0.0/16" + standard},
		"a published port": {"publish 8443/tcp 10.244.0.2:443", "10.244.0.0/16" + chosen},
	} {
		var saved Ranges
		var c *Config
		for range 2 { // before and after a join
			c, err = Parse("Nodefile", strings.NewReader(tt.text), Env{Hostname: "a", Ranges: func(string) Ranges { return saved }})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			saved = c.Cluster.AutoRanges.Of(offered)
		}
		if got := fmt.Sprint(c.Networks[0].Prefix, c.ServiceRange.Prefix, c.ServiceRange.DNS); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}
