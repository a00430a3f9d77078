package usertext

import (
	"errors"
	"fmt"
	"strings"
)

// Flaw is a line that is skipped, or whose meaning is in doubt.
type Flaw struct {
	Line int
	Text string // the fault and the remedy
}

// Flaws counts such lines, and keeps the first of them. The zero value has none.
type Flaws struct {
	Count int
	First []Flaw // at most maxFlaws

	last int // the line that was counted last
}

const maxFlaws = 3

// Add counts a line. Call it in the order of the file; only the first flaw of a line counts.
func (f *Flaws) Add(line int, format string, args ...any) {
	if f.has(line) {
		return
	}
	f.last = line
	if f.Count++; len(f.First) < maxFlaws {
		f.First = append(f.First, Flaw{line, fmt.Sprintf(format, args...)})
	}
}

func (f *Flaws) has(line int) bool { return f.Count > 0 && f.last == line }

// Err returns the flaws as an error of one line, or nil.
func (f Flaws) Err() error {
	if f.Count == 0 {
		return nil
	}
	var parts []string
	for _, w := range f.First {
		parts = append(parts, fmt.Sprintf("line %d: %s", w.Line, w.Text))
	}
	if more := f.Count - len(f.First); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(parts, "; "))
}

// Skipped is Err for lines that were not used. It begins with their number.
func (f Flaws) Skipped() error {
	switch f.Count {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("1 line skipped: %w", f.Err())
	}
	return fmt.Errorf("%d lines skipped: %w", f.Count, f.Err())
}

// Explain adds the flaws, as the likely cause, to the error of a parser. It returns nil for nil.
func (f Flaws) Explain(err error) error {
	if err == nil || f.Count == 0 {
		return err
	}
	return fmt.Errorf("%w (%w)", f.Err(), err)
}
