package main

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"

	"golang.org/x/term"
)

// viewport collects the lines of one screen, and drops what does not fit. Its colours are the only escape codes.
type viewport struct {
	width, height int
	colour        bool
	lines         []string
}

// viewport returns nil unless tables go to a terminal. One row stays free for the prompt.
func (c *cli) viewport() *viewport {
	f, ok := c.raw.(*os.File)
	if !ok || !isTerminal(f) || c.output == "json" {
		return nil
	}
	width, height, err := term.GetSize(int(f.Fd()))
	if err != nil || width == 0 || height == 0 { // a serial console has no size
		width, height = 80, 24
	}
	return &viewport{width: width, height: max(height-1, 1), colour: hasColour(f)}
}

func (c *cli) printViewport(v *viewport) error {
	_, err := io.WriteString(c.raw, v.String())
	return err
}

func hasColour(w io.Writer) bool {
	return isTerminal(w) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
}

func (v *viewport) free() int { return v.height - len(v.lines) }

func (v *viewport) add(lines ...string) {
	for _, line := range lines[:min(len(lines), v.free())] {
		if line = escape(line, ""); fitting(line, v.width) < len(line) {
			line = line[:fitting(line, v.width-1)] + "…"
		}
		v.lines = append(v.lines, line)
	}
}

// addCut adds at most n rows. If lines are left out, the last row names the command that shows them.
func (v *viewport) addCut(lines []string, n int, command string) {
	if len(lines) <= n {
		v.add(lines...)
	} else if n > 0 {
		v.add(lines[:n-1]...)
		v.add(fmt.Sprintf("%d more: see `nodectl %s`", len(lines)-n+1, command))
	}
}

// fitting returns how many bytes of s fit into a width. Characters that may be wide count twice.
func fitting(s string, width int) int {
	for i, r := range s {
		if width--; r >= 0x1100 && (r < 0x2000 || r >= 0x2300) { // punctuation and arrows are narrow
			width--
		}
		if width < 0 {
			return i
		}
	}
	return len(s)
}

// indent is as wide as a result word and the gap after it.
const indent = "      "

// wrap breaks a line at spaces, and indents the rows after the first.
func (v *viewport) wrap(line string) (rows []string) {
	for {
		end := fitting(line, v.width)
		if end == len(line) || end <= len(indent) {
			return append(rows, line)
		}
		if space := strings.LastIndexByte(line[:end+1], ' '); space > len(indent) {
			end = space
		}
		rows, line = append(rows, line[:end]), indent+strings.TrimLeft(line[end:], " ")
	}
}

var (
	// resultCell finds a column that holds nothing but a result.
	resultCell = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?:^|  )(ok|warn|FAIL)(?:  |$)`)
	})
	colours = map[string]string{wordOK: "32", wordWarn: "33", wordFail: "1;31"}
)

func (v *viewport) String() string {
	var b strings.Builder
	for _, line := range v.lines {
		if at := resultCell().FindStringSubmatchIndex(line); at != nil && v.colour {
			result := line[at[2]:at[3]]
			line = line[:at[2]] + "\x1b[" + colours[result] + "m" + result + "\x1b[0m" + line[at[3]:]
		}
		b.WriteString(line + "\n")
	}
	return b.String()
}

// isTerminal reports whether w is one.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
