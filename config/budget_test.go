package config

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

func TestParseBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	const services = 1000
	var text strings.Builder
	for i := range services {
		fmt.Fprintf(&text, "service web%d {\n port 80\n backend 172.20.%d.%d\n}\n", i, i/250, i%250+1)
	}
	allocated := budget.Allocated(func() {
		if _, err := Parse("Nodefile", strings.NewReader(text.String()), Env{Hostname: "node1"}); err != nil {
			t.Error(err)
		}
	})
	budget.Check(t, "bytes to parse a service", allocated/services)
}
