package main

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

func TestNameAddWarnsIfHidden(t *testing.T) {
	for want, answer := range map[string]api.DNSAnswer{
		"":                 {Rcode: "NOERROR", Answer: []string{"x.corp.test.\t5\tIN\tA\t192.0.2.99"}},
		"answers NXDOMAIN": {Rcode: "NXDOMAIN"},
		"answers NOERROR":  {Rcode: "NOERROR", Answer: []string{"x.corp.test.\t5\tIN\tA\t192.0.2.1"}},
	} {
		d := newFakeDaemon(t, map[string]any{
			"POST " + api.PathNames:    spec.Name{Name: "x.corp.test", Type: "A", Target: "192.0.2.99"},
			"POST " + api.PathDNSQuery: answer,
		})
		code, _, stderr := d.call("name", "add", "x.corp.test", "192.0.2.99")
		if code != 0 || !strings.Contains(stderr, want) || want == "" && stderr != "" {
			t.Errorf("status %d and %q, want 0 and %q", code, stderr, want)
		}
	}
}
