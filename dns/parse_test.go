package dns

import (
	"strings"
	"testing"

	"nodenet/config"
)

// TestErrorsAreBounded: a snippet's error is reported once, and a report has a limited length.
func TestErrorsAreBounded(t *testing.T) {
	for text, want := range map[string]int{
		"(s) {\nbogus\n}\n. {\n" + strings.Repeat("import s\n", 1000) + "}\n": 1,
		". {\n" + strings.Repeat("bogus\n", 1000) + "}\n":                     config.MaxErrors + 1,
	} {
		_, err := config.Parse("Nodefile", strings.NewReader(text), config.Env{Hostname: "node1", CheckServers: Validate})
		if err == nil || strings.Count(err.Error(), "\n")+1 != want {
			t.Errorf("got %.300v, want %d lines", err, want)
		}
	}
}
