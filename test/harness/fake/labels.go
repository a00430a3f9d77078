package fake

import (
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/spec"
)

// AsLabels returns what a Nodefile declares with a block, and the labels that a user would write for the same lines.
func AsLabels(t *testing.T, keys, body, prefix, suffix string) (*config.Config, map[string]string) {
	t.Helper()
	cfg, err := config.Parse("Nodefile", strings.NewReader(keys+" {\n"+body+"\n}"), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	labels, within := map[string]string{}, prefix
	for line := range strings.SplitSeq(body, "\n") {
		line, opens := strings.CutSuffix(strings.TrimSpace(line), " {")
		if line == "}" {
			within = prefix
			continue
		}
		name, args, _ := strings.Cut(line, " ")
		if args == "" {
			args = "true"
		}
		label := within + "-" + (&spec.Setting[struct{}]{Name: name}).Flag()
		labels[label+suffix] += args + "\n"
		if opens {
			within = label
		}
	}
	for label, value := range labels {
		labels[label] = strings.TrimSpace(value)
	}
	return cfg, labels
}
