// Package surface compares today's interface with that of the last release: see README.md.
package surface

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/scenario"
)

var release = flag.Bool("release", false, "replace the list by today's interface")

func TestMain(m *testing.M) { scenario.Main(m) }

// root is the top of the source tree.
const root = "../../.."

// A part returns the lines of one part of today's interface. listed has the lines of the last release,
// for what cannot be enumerated but can be tried.
type part func(s *scenario.Scenario, listed []string) []string

// parts are in the order in which they run. Requests come last, because they change the cluster.
var parts = []part{exportedNames, commands, exitCodes, printedJSON, directives, labels, metrics, answers, routes, requests}

const nodefile = `network pods 10.244.0.0/16 {
    dhcp
}
`

const (
	lastRelease    = "testdata/release.txt"
	intendedBreaks = "testdata/breaks.txt"
)

// TestSurface: everything in the interface of the last release is still there, with the same type.
func TestSurface(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: nodefile + bird.Nodefile, Stopped: true})
	bird.Router(t, s.Lab, "")
	bird.StartNodes(t, s.Lab)
	listed := readLines(t, lastRelease)
	if len(listed) == 0 {
		t.Fatalf("%s is empty", lastRelease)
	}
	var today []string
	for _, p := range parts {
		today = append(today, p(s, listed)...)
	}
	today = sorted(today)
	compare(t, listed, today)
	if *release && !t.Failed() {
		must(t, os.WriteFile(lastRelease, []byte(strings.Join(today, "\n")+"\n"), 0o644))
		must(t, os.WriteFile(intendedBreaks, nil, 0o644))
	}
}

// compare reports the lines of the release that are gone, unless that is intended.
func compare(t *testing.T, listed, today []string) {
	resolve := aliasResolver(today)
	gone := slices.DeleteFunc(slices.Clone(listed), func(line string) bool {
		_, same := slices.BinarySearch(today, line)
		_, renamed := slices.BinarySearch(today, resolve(line))
		return same || renamed
	})
	for _, pattern := range readLines(t, intendedBreaks) {
		before := len(gone)
		gone = slices.DeleteFunc(gone, regexp.MustCompile("^(?:"+pattern+")$").MatchString)
		if len(gone) == before {
			t.Errorf("%s: nothing is gone that matches %s: remove it", intendedBreaks, pattern)
		}
	}
	if len(gone) > 0 {
		t.Errorf("the last release had these, and they are gone or have another type:\n%s", strings.Join(gone, "\n"))
	}
}

// readLines leaves out comments and empty lines.
func readLines(t *testing.T, file string) (lines []string) {
	b, err := os.ReadFile(file)
	must(t, err)
	for line := range strings.Lines(string(b)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}

// after returns the rest of the lines that begin with a prefix.
func after(prefix string, lines []string) (rests []string) {
	for _, line := range lines {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			rests = append(rests, rest)
		}
	}
	return rests
}

// sorted also removes duplicates.
func sorted(lines []string) []string { return slices.Compact(slices.Sorted(slices.Values(lines))) }

// submatches returns the first group of each match.
func submatches(re *regexp.Regexp, text string) (found []string) {
	for _, m := range re.FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}

// inSource returns the submatches in the Go files of the product.
func inSource(t *testing.T, re *regexp.Regexp) (found []string) {
	must(t, filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && (d.Name() == "test" || d.Name() == "bin" || d.Name()[0] == '.'):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		b, err := os.ReadFile(path)
		found = append(found, submatches(re, string(b))...)
		return err
	}))
	return sorted(found)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
