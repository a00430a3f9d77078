package nodeadd

import (
	"regexp"
	"strings"
)

// withoutBuildTime turns the version of a package into that of its nodectl: see packaging/pack.
func withoutBuildTime(version string) string {
	version = regexp.MustCompile(`\+\d{12}\.`).ReplaceAllString(version, "+")
	return strings.Replace(version, ".dirty", "-dirty", 1)
}
