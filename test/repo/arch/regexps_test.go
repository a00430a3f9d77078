package arch

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each command, and each call of the CNI plugin, initializes all packages.
func TestNoRegexpIsCompiledAtStart(t *testing.T) {
	global := regexp.MustCompile(`(?m)^var (\w+|\(\n(\t.*\n|\n)*?\t\w+) += regexp\.MustCompile`)
	for _, p := range packages(t) {
		dir := strings.TrimPrefix(p.ImportPath, module+"/")
		if within(dir, "test") {
			continue
		}
		for _, name := range p.GoFiles {
			file := filepath.Join(dir, name)
			text, err := os.ReadFile(filepath.Join("../../..", file))
			if err != nil {
				t.Fatal(err)
			}
			if global.Match(text) {
				t.Errorf("%s compiles a regular expression at each start: use sync.OnceValue", file)
			}
		}
	}
}
