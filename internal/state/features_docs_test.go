package state

import (
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/base/release"
)

var update = flag.Bool("update", false, "rewrite the manual's lists of features")

const projectRoot = "../../"

func readProjectFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(projectRoot + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestBaseline compares with the features that each release wrote into its node record.
func TestBaseline(t *testing.T) {
	recorded := regexp.MustCompile(`"Features":\["([^]]*)"\]`)
	for line := range strings.Lines(readProjectFile(t, "test/releases")) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		columns := strings.Fields(line)
		version := columns[2]
		var names []string
		stored := readProjectFile(t, "test/systems/upgrade/testdata/"+columns[0]+".golden")
		if found := recorded.FindStringSubmatch(stored); found != nil {
			names = strings.Split(found[1], `","`)
		}
		if BeforeBaseline(names) != release.IsOutdated(version) {
			t.Errorf("%s: its features say that it is outdated: %t", version, BeforeBaseline(names))
		}
		if version == release.Baseline && !slices.Equal(names, baselineFeatures) {
			t.Errorf("%s has the features %v, but this version lists %v for it", version, names, baselineFeatures)
		}
	}
}

func TestFeaturesInTheManual(t *testing.T) {
	const page = "docs/operations/upgrade.md"
	var list string
	for _, f := range features() {
		list += "- " + f.Setting + "\n"
	}
	text := readProjectFile(t, page)
	at := regexp.MustCompile(`(?s)<!-- features[^\n]*\n(.*)<!-- end of features -->`).FindStringSubmatchIndex(text)
	if at == nil {
		t.Fatalf("%s lacks the comments around its features", page)
	}
	wanted := text[:at[2]] + list + text[at[3]:]
	switch {
	case *update:
		if err := os.WriteFile(projectRoot+page, []byte(wanted), 0o644); err != nil {
			t.Fatal(err)
		}
	case text != wanted:
		t.Errorf("%s differs from features.go: run `make golden`", page)
	}
}
