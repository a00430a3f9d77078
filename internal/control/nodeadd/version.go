package nodeadd

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// firstRelease stores format 1.
const firstRelease = "0.1.0+91ffd3da"

// needsActions reports whether the operator must prepare the upgrade from a version.
func needsActions(version string) bool { return strings.HasPrefix(version, "0.1.") }

// isOlder compares the releases in two versions or names of packages. It is false if either has none. Commits have no
// order, so builds of one release are left to the package manager.
func isOlder(a, b string) bool {
	x, y := releaseIn(a), releaseIn(b)
	return x != nil && y != nil && slices.Compare(x, y) < 0
}

// releaseIn returns the three numbers of a release, and then 0 for a development build before it, or else 1.
func releaseIn(text string) (numbers []int) {
	m := regexp.MustCompile(`(?:^|^nodenet[-_])(\d{1,9})\.(\d{1,9})\.(\d{1,9})([-~._]dev)?`).FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	for _, digits := range m[1:4] {
		n, _ := strconv.Atoi(digits) // nine digits fit
		numbers = append(numbers, n)
	}
	if m[4] != "" {
		return append(numbers, 0)
	}
	return append(numbers, 1)
}

// withoutBuildTime turns the version of a package into that of its nodectl: see packaging/pack.
func withoutBuildTime(version string) string {
	version = regexp.MustCompile(`\+\d{12}\.`).ReplaceAllString(version, "+")
	return strings.Replace(version, ".dirty", "-dirty", 1)
}
