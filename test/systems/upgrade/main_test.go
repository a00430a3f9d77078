// Package upgrade proves that what a release stored opens whole, and that a running cluster of each
// release can be upgraded. test/releases lists the releases.
package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// release is a line of test/releases.
type release struct{ commit, format, version string }

func releases(t *testing.T) (list []release) {
	t.Helper()
	for line := range strings.Lines(read(t, "../../releases")) {
		if f := strings.Fields(line); len(f) == 3 && !strings.HasPrefix(line, "#") {
			list = append(list, release{f[0], f[1], f[2]})
		}
	}
	return list
}

// nightlyUnlessAtAnEnd leaves the releases between the first and the last to the nightly run. TestSystemRolling has all.
func (r release) nightlyUnlessAtAnEnd(t *testing.T) {
	t.Helper()
	if all := releases(t); r != all[0] && r != all[len(all)-1] {
		needs.Nightly(t)
	}
}

// built returns a file that .ci/releases has built.
func (r release) built(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../../bin/releases", r.commit, name))
	must(t, err)
	needs.System(t, path)
	return path
}

// fixture returns the directory with what the release has stored.
func (r release) fixture() string { return filepath.Join("testdata", r.commit) }

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return string(b)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
