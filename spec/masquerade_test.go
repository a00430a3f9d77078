package spec

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestMasqueradeText(t *testing.T) {
	for text, want := range map[string]string{
		"true":                          "true",
		"false":                         "",
		"except 10.20.0.0/16 ::/0":      "except 10.20.0.0/16 ::/0",
		"except 10.20.0.0/16,192.0.2.1": "except 10.20.0.0/16 192.0.2.1",
		"except":                        "error",
		"except 10.20.0.1/16":           "error",
		"10.20.0.0/16":                  "error",
		"":                              "error",
	} {
		var n Network
		got := "error"
		if masqueradeSetting.SetText(&n, text) == nil {
			got = ""
			for _, line := range masqueradeSetting.Lines(&n) {
				if got = strings.Join(line.Args, " "); got == "" {
					got = "true"
				}
			}
		}
		if got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestMasqueradeFaults(t *testing.T) {
	site := []netip.Prefix{netip.MustParsePrefix("10.20.0.0/16")}
	for want, n := range map[string]Network{
		"is off":            {MasqueradeExcept: site},
		"at most 256":       {Masquerade: true, MasqueradeExcept: slices.Repeat(site, 257)},
		"masquerade except": {Masquerade: true, MasqueradeExcept: []netip.Prefix{{}}},
	} {
		n.Name, n.Prefix = "pods", netip.MustParsePrefix("10.244.0.0/16")
		n.Complete()
		if err := n.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
