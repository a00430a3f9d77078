package ci

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestOnlyNeedsSkips: a skip elsewhere would let a test vanish from a complete run when its program is missing.
func TestOnlyNeedsSkips(t *testing.T) {
	skip := regexp.MustCompile(`(\w*)[.]Skip(f|Now)?\(`)
	root := os.DirFS("../../..")
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		isTest := strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "test/") && filepath.Ext(path) == ".go"
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "bin" || path == ".git" || path == "test/harness/needs"):
			return fs.SkipDir
		case !isTest:
			return nil
		}
		text, err := fs.ReadFile(root, path)
		for i, line := range strings.Split(string(text), "\n") {
			// rt is a *rapid.T, whose Skip discards one drawn case.
			if m := skip.FindStringSubmatch(line); m != nil && m[1] != "rt" {
				t.Errorf("%s:%d: call a function of test/harness/needs instead: %s", path, i+1, strings.TrimSpace(line))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
