package config

import (
	"strings"
	"testing"
)

func TestProviderErrors(t *testing.T) {
	for body, want := range map[string]string{
		"networks pods":                                           "no program",
		"program /p":                                              "nothing to route",
		"program /p\naddresses 0.0.0.0/0":                         "cannot be routed",
		"program /p\naddresses 192.0.2.1/24":                      "192.0.2.0/24",
		"program /p\naddresses 192.0.2.0/24 192.0.2.1":            "overlaps another",
		"program /p\naddresses 192.0.2.1\nnat_address 192.0.2.1":  "overlaps another",
		"program /p\naddresses 10.244.1.0/24":                     "route that with `networks`",
		"program /p\nnat_address 2001:db8::1":                     "IPv4",
		"program /p\nnetworks pods":                               "is not routed",
		"program /p\nservice_range\nsettings HCLOUD_TOKEN=s3cret": "absolute path",
	} {
		text := "network pods 10.244.0.0/16 {\ninternal\n}\ncloud_provider {\n" + body + "\n}\n"
		_, err := Parse("Nodefile", strings.NewReader(text), docsEnv())
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: got %v, want %q", body, err, want)
		}
	}
}
