package scenario

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

const updateEnv = "NODENET_UPDATE_DOCS"

var update = flag.Bool("update", os.Getenv(updateEnv) != "", "write the pages of documentation anew")

// Updating reports whether this run writes the pages.
func Updating() bool { return *update }

// Page makes the scenario a page of documentation: prose from Say, files, and
// the commands with their real output. The path is relative to the module.
//
// With `make docs`, or NODENET_UPDATE_DOCS set, the page is written. Otherwise the committed page must have the
// scenario's prose, files, commands and output, except for what differs from run to run: see masks, and Varies.
func (s *Scenario) Page(path, title string) {
	s.t.Helper()
	s.page.path = path
	s.page.parts = append([]part{{text: "# " + title + "\n"}}, s.page.parts...)
	committed, err := os.ReadFile(filepath.Join(moduleRoot(), path))
	if err != nil && !*update {
		s.t.Fatalf("%v: write the page with `make docs`", err)
	}
	s.page.committed = parse(string(committed))
}

// Varies declares what differs from run to run in the output of the commands that match a regular expression. Of each
// pattern (see Want) that is the groups, or all that it matches if it has none. Blanks in the output are reduced to one.
// With an empty expression, the patterns hold for all output and for the commands themselves.
func (s *Scenario) Varies(command string, patterns ...string) {
	for _, p := range patterns {
		s.page.masks = append(s.page.masks, varies(command, p))
	}
}

// OrderVaries declares that the commands that match a regular expression print their lines in any order.
func (s *Scenario) OrderVaries(command string) {
	s.page.masks = append(s.page.masks, anyOrder(command))
}

// Say puts prose on the page, in Markdown. Lines may be indented by tabs.
func (s *Scenario) Say(markdown string) {
	var out []string
	for l := range strings.SplitSeq(strings.TrimSpace(markdown), "\n") {
		out = append(out, strings.TrimRight(strings.TrimLeft(l, "\t"), " \t"))
	}
	s.page.parts = append(s.page.parts, part{text: strings.Join(out, "\n") + "\n"})
}

// page collects what a scenario does, in order.
type page struct {
	path  string
	dir   string // in which commands run
	parts []part

	committed []part // the page as it is in the file
	masks     []mask // beside those of all pages
	stale     bool   // the file is known to differ
}

// part is prose or a fenced file, or else a command with its output.
type part struct {
	text    string
	command string // with its prompt; several lines where a script has them
	output  string
}

// command records one. Directories of the test run are shown as what they
// stand for. Lines of a script after the first get the prompt of a
// shell that waits for more.
func (p *page) command(where, cmdline, output string) {
	if p.dir != "" {
		output = strings.NewReplacer(p.dir, "/root", nodectl(), "/usr/bin/nodectl").Replace(output)
	}
	c := where + "# " + strings.ReplaceAll(cmdline, "\n", "\n> ")
	p.parts = append(p.parts, part{command: c, output: output})
}

func (p *page) file(name, content string) {
	lang := strings.ToLower(strings.TrimPrefix(filepath.Ext(name), "."))
	switch {
	case name == "Nodefile":
		lang = "nodefile"
	case strings.HasPrefix(content, "{"):
		lang = "json"
	}
	p.parts = append(p.parts, part{text: fmt.Sprintf("`%s`:\n\n```%s\n%s\n```\n", name, lang, strings.Trim(content, "\n"))})
}

// render makes the page. Commands without prose between them share a box.
func (p *page) render() string {
	var b strings.Builder
	open := false
	shut := func() {
		if open {
			b.WriteString("```\n")
		}
		open = false
	}
	for i, part := range p.parts {
		if part.command == "" {
			shut()
			if i > 0 {
				b.WriteString("\n")
			}
			b.WriteString(part.text)
			continue
		}
		if !open {
			b.WriteString("\n```console\n")
			open = true
		}
		b.WriteString(part.command + "\n")
		for l := range strings.SplitSeq(strings.Trim(part.output, "\n"), "\n") {
			if l = strings.TrimRight(l, " \t\r"); l != "" || part.output != "" {
				b.WriteString(l + "\n")
			}
		}
	}
	shut()
	return b.String()
}

var prompt = regexp.MustCompile(`^[a-z][a-z0-9.-]*# `)

// parse splits a rendered page into the commands of its console boxes, and lines of other text.
func parse(page string) (parts []part) {
	box := false
	for line := range strings.Lines(page) {
		last := len(parts) - 1
		inCommand := box && last >= 0 && parts[last].command != ""
		switch {
		case strings.HasPrefix(line, "```"):
			box = line == "```console\n"
			parts = append(parts, part{text: line})
		case box && prompt.MatchString(line):
			parts = append(parts, part{command: strings.TrimSuffix(line, "\n")})
		case inCommand && parts[last].output == "" && strings.HasPrefix(line, "> "):
			parts[last].command += "\n" + strings.TrimSuffix(line, "\n")
		case inCommand:
			parts[last].output += line
		default:
			parts = append(parts, part{text: line})
		}
	}
	return parts
}

// comparable returns the text of parsed parts without what differs from run to run.
func (p *page) comparable(parts []part) string {
	all := slices.Concat(masks, p.masks)
	var b strings.Builder
	for _, part := range parts {
		if part.command == "" {
			b.WriteString(part.text)
		} else {
			b.WriteString(part.masked(all))
		}
	}
	return b.String()
}

// diff compares the committed page with the scenario's.
func (p *page) diff() string {
	return cmp.Diff(strings.Split(p.comparable(p.committed), "\n"), strings.Split(p.comparable(parse(p.render())), "\n"))
}

// lastDiffers reports whether the last command, with its output, differs from that at its place in the committed page.
func (p *page) lastDiffers() bool {
	commands := func(parts []part) []part {
		return slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return p.command == "" })
	}
	was, is := commands(p.committed), commands(parse(p.render()))
	n := len(is)
	return len(was) < n || p.comparable(was[n-1:n]) != p.comparable(is[n-1:])
}

// shows matches commands that change nothing, and show a state that may take a moment to settle: the first probe of a
// peer, the carrier of a link, a record on its way.
var shows = regexp.MustCompile(`^nodectl (status|links|fdb|routes|endpoints|explain|\w+ (ls|show|status))\b|` +
	`^(ip netns exec \S+ )?(ip (-\S+ |-n \S+ )*(link|address) show|bridge fdb show) `)

// settle repeats the last command, if it only shows a state, until its output is that of the committed page. The page
// gets the last output. The test has got the first one, so it still sees what must hold at once.
func (s *Scenario) settle(where, cmdline string, again func() (string, error)) {
	p := &s.page
	if p.path == "" || p.stale || !shows.MatchString(cmdline) || !p.lastDiffers() {
		return
	}
	limit := patience
	if *update {
		limit = 3 * time.Second // the page may be wrong: a state that has lasted so long is the one to write
	}
	err := s.eventually(limit, func() error {
		out, _ := again() // a failure shows in the output
		p.parts = p.parts[:len(p.parts)-1]
		if p.command(where, cmdline, out); p.lastDiffers() {
			return errors.New("the output differs")
		}
		return nil
	})
	p.stale = err != nil && !*update
}

// finish writes or checks the page, if the scenario has one.
func (p *page) finish(t *testing.T) {
	switch {
	case p.path == "":
	case *update:
		if err := os.WriteFile(filepath.Join(moduleRoot(), p.path), []byte(p.render()), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		if d := p.diff(); d != "" {
			t.Errorf("%s is not what the scenario shows. Write it anew with `make docs`, or declare with Varies what differs "+
				"from run to run (-page +scenario):\n%s", p.path, d)
		}
	}
}
