// Package surface compares today's interface with that of each release: see README.md.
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

var release = flag.String("release", "", "write today's interface as the list of this new `COMMIT`")

func TestMain(m *testing.M) { scenario.Main(m) }

// root is the top of the source tree.
const root = "../../.."

// A part returns the lines of one part of today's interface. listed has the lines of all releases,
// for what cannot be enumerated but can be tried.
type part func(s *scenario.Scenario, listed []string) []string

// parts are in the order in which they run. Requests come last, because they change the cluster.
var parts = []part{exportedNames, commands, exitCodes, printedJSON, directives, labels, metrics, answers, routes, requests}

const nodefile = `network pods 10.244.0.0/16 {
    dhcp
}
`

// TestSurface: everything in the interface of a release is still there, with the same type.
func TestSurface(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: nodefile + bird.Nodefile, Stopped: true})
	bird.Router(t, s.Lab, "")
	bird.StartNodes(t, s.Lab)
	lists := map[string][]string{}
	var listed []string
	for _, line := range readLines(t, filepath.Join(root, "test/releases")) {
		if commit := strings.Fields(line)[0]; commit != *release {
			lists[commit] = readLines(t, listOf(commit))
			listed = append(listed, lists[commit]...)
		}
	}
	var today []string
	for _, p := range parts {
		today = append(today, p(s, sorted(listed))...)
	}
	today = sorted(today)
	for commit, list := range lists {
		compare(t, commit, list, today)
	}
	if *release != "" && !t.Failed() {
		writeList(t, listOf(*release), today)
	}
}

func listOf(commit string) string { return filepath.Join("testdata", commit+".txt") }

// compare reports the lines of a release that are gone, unless they contradict a later release.
func compare(t *testing.T, commit string, list, today []string) {
	resolve := aliasResolver(today)
	gone := slices.DeleteFunc(slices.Clone(list), func(line string) bool {
		_, same := slices.BinarySearch(today, line)
		_, renamed := slices.BinarySearch(today, resolve(line))
		return same || renamed
	})
	for _, pattern := range contradictions[commit] {
		n := len(gone)
		if gone = slices.DeleteFunc(gone, regexp.MustCompile("^(?:"+pattern+")$").MatchString); len(gone) == n {
			t.Errorf("release %s: nothing is gone that matches the contradiction %s: remove it", commit, pattern)
		}
	}
	if len(gone) > 0 {
		t.Errorf("release %s had these, and they are gone or have another type; see internal/compat:\n%s",
			commit, strings.Join(gone, "\n"))
	}
}

// writeList never replaces the list of a release.
func writeList(t *testing.T, file string, lines []string) {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	must(t, err)
	_, err = f.WriteString(strings.Join(lines, "\n") + "\n")
	must(t, err)
	must(t, f.Close())
}

// readLines leaves out comments and empty lines. It fails without any other.
func readLines(t *testing.T, file string) (lines []string) {
	b, err := os.ReadFile(file)
	must(t, err)
	for line := range strings.Lines(string(b)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		t.Fatalf("%s is empty", file)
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
