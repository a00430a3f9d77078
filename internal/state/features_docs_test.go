package state

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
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

// release has the features that a release wrote into its node record.
type release struct {
	name     string
	features []string
}

// releases returns those of test/releases that could mix with others, oldest first.
func releases(t *testing.T) (list []release) {
	recorded := regexp.MustCompile(`"Features":\["([^]]*)"\]`)
	for line := range strings.Lines(readProjectFile(t, "test/releases")) {
		columns := strings.Fields(line)
		if strings.HasPrefix(line, "#") || columns[1] == "1" {
			continue
		}
		r := release{name: columns[2]}
		stored := readProjectFile(t, "test/systems/upgrade/testdata/"+columns[0]+".golden")
		if found := recorded.FindStringSubmatch(stored); found != nil {
			r.features = strings.Split(found[1], `","`)
		}
		list = append(list, r)
	}
	return list
}

// lacks returns the lists of what a release lacks and the next one has.
func lacks(older, next release) string {
	var settings, rules []string
	for _, f := range features() {
		switch {
		case slices.Contains(older.features, f.Name) || !slices.Contains(next.features, f.Name):
		case f.used == nil:
			rules = append(rules, f.Setting)
		case !slices.Contains(settings, f.Setting):
			settings = append(settings, f.Setting)
		}
	}
	var text string
	if len(settings) > 0 {
		text += fmt.Sprintf("\nA member with %s or older would ignore:\n\n- %s\n", older.name, strings.Join(settings, "\n- "))
	}
	if len(rules) > 0 {
		text += fmt.Sprintf("\nThese start once all members are newer than %s:\n\n- %s\n", older.name, strings.Join(rules, "\n- "))
	}
	return text
}

func TestFeaturesInTheManual(t *testing.T) {
	lists := map[string]string{}
	next := release{features: Features()}
	for _, r := range slices.Backward(releases(t)) {
		page := "docs/operations/upgrade.md"
		if strings.HasPrefix(r.name, "0.1.0") {
			page = "docs/operations/upgrade-from-0.1.md"
		}
		lists[page] += lacks(r, next)
		next = r
	}

	generated := regexp.MustCompile(`(?s)<!-- features[^\n]*\n(.*)<!-- end of features -->`)
	for page, want := range lists {
		text := readProjectFile(t, page)
		at := generated.FindStringSubmatchIndex(text)
		if at == nil {
			t.Fatalf("%s lacks the comments around its features", page)
		}
		wanted := text[:at[2]] + want + "\n" + text[at[3]:]
		switch {
		case *update:
			if err := os.WriteFile(projectRoot+page, []byte(wanted), 0o644); err != nil {
				t.Fatal(err)
			}
		case text != wanted:
			t.Errorf("%s differs from features.go: run `make golden`", page)
		}
	}
}
