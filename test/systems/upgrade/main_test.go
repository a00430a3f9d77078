// Package upgrade proves that what a release stored opens whole, and that a running cluster of each
// release can be upgraded. test/releases lists the releases.
package upgrade

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	versions "nodenet/internal/base/release"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var from = flag.String("from", "all", "the releases from which running clusters are upgraded: all, last or earlier")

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

// upgraded returns the releases from which running clusters are upgraded.
func upgraded(t *testing.T) []release {
	t.Helper()
	all := releases(t)
	switch *from {
	case "all":
		return all
	case "last":
		return all[len(all)-1:]
	case "earlier":
		return all[:len(all)-1]
	}
	t.Fatalf("-from=%s: write all, last or earlier", *from)
	return nil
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

// isOutdated reports whether the release cannot be in a cluster with today's version.
func (r release) isOutdated() bool { return versions.IsOutdated(r.version) }
