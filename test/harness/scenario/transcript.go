package scenario

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Step is a command or a file in a page of the manual.
type Step struct {
	Section string // the heading above it

	Where, Command string // the prompt without its #, and what follows it
	Output         string // as the page shows it

	File, Content string // a fenced block after a line such as `compose.yaml`:
}

var fileName = regexp.MustCompile("^`([^`]+)`:\n$")

// Transcript returns the files and commands of a page that people wrote. The path is relative to the module.
func Transcript(t *testing.T, path string) (steps []Step) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot(), path))
	if err != nil {
		t.Fatal(err)
	}
	var section, file string
	fenced := false
	for _, p := range parse(string(text)) {
		switch {
		case p.command != "":
			where, command, _ := strings.Cut(p.command, "# ")
			steps = append(steps, Step{Section: section, Where: where, Command: command, Output: p.output})
		case strings.HasPrefix(p.text, "```"):
			if fenced = !fenced; !fenced {
				file = ""
			} else if file != "" {
				steps = append(steps, Step{Section: section, File: file})
			}
		case fenced:
			if file != "" {
				steps[len(steps)-1].Content += p.text
			}
		case strings.HasPrefix(p.text, "#"):
			section = strings.Trim(p.text, "# \n")
		case fileName.MatchString(p.text):
			file = fileName.FindStringSubmatch(p.text)[1]
		}
	}
	return steps
}

// anything matches what a page cannot know: an ellipsis, addresses, and a ping's time and hops.
var anything = regexp.MustCompile(`…|\b\d+\\\.\d+\\\.\d+\\\.\d+\b|\b(ttl|time)=[\d\\.]+`)

// Patterns returns a pattern for Want of each line of the step's output.
func (s Step) Patterns() (patterns []string) {
	for line := range strings.Lines(s.Output) {
		words := strings.Fields(anything.ReplaceAllString(regexp.QuoteMeta(line), `\S+`))
		patterns = append(patterns, `^\s*`+strings.Join(words, `\s+`)+`\s*$`)
	}
	return patterns
}
