package systemd

import (
	"context"
	"os"
	"regexp"
	"strings"
	"sync"
)

var (
	execStart = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?m)^ExecStart=.* argv\[\]=(.*?) ; `)
	})
	assignment = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`"[^"]*"|\S+`) })
)

// Command returns the words with which a service will start next, with its variables expanded; nil: they are unknown.
// systemctl does not show quotes, so an argument with spaces becomes several words.
func Command(ctx context.Context, unit string) []string {
	return commandOf(ask(ctx, "show", "--property=ExecStart,Environment,EnvironmentFiles", unit))
}

func commandOf(properties string) []string {
	found := execStart().FindStringSubmatch(properties)
	if found == nil {
		return nil
	}
	var inUnit, inFiles []string
	for line := range strings.Lines(properties) {
		switch name, value, _ := strings.Cut(line, "="); name {
		case "Environment":
			inUnit = assignment().FindAllString(value, -1)
		case "EnvironmentFiles":
			file, _, _ := strings.Cut(value, " (ignore_errors=")
			text, _ := os.ReadFile(file) // it may be optional
			inFiles = append(inFiles, strings.Split(strings.ReplaceAll(string(text), "\\\n", ""), "\n")...)
		}
	}
	unquote := strings.NewReplacer(`"`, "", "'", "")
	variables := map[string]string{}
	for _, line := range append(inUnit, inFiles...) {
		name, value, _ := strings.Cut(unquote.Replace(line), "=")
		variables[strings.TrimSpace(name)] = value
	}
	return strings.Fields(os.Expand(found[1], func(name string) string { return variables[name] }))
}
