package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Error is one fault of a Nodefile. Parse joins all of them with errors.Join,
// in the order of the file; errors.As finds the first.
type Error struct {
	Pos   Pos    // Line 0: in a part that the Nodefile leaves to its default
	Block string // e.g. "service web.default"; "" outside of any block
	Text  string // the fault and the remedy
}

// Error returns "file:line: block: fault, remedy".
func (e *Error) Error() string {
	s := e.Pos.String()
	if s != "" {
		s += ": "
	}
	if e.Block != "" {
		s += e.Block + ": "
	}
	return s + e.Text
}

// MaxErrors bounds the report.
const MaxErrors = 200

// Shorten cuts the middle out of a message that quotes a huge word. The place and the remedy are at its ends.
func Shorten(message string) string {
	const keep = 1000 // bytes at each end
	if len(message) <= 2*keep {
		return message
	}
	return strings.ToValidUTF8(message[:keep]+"…"+message[len(message)-keep:], "")
}

// faults collects errors, each once.
type faults struct {
	list  []*Error
	files []string // in the order of the report: imported ones follow the first
}

func (f *faults) add(pos Pos, block, format string, args ...any) {
	if len(f.list) > MaxErrors {
		return
	}
	text := fmt.Sprintf(format, args...)
	e := &Error{Pos: pos, Block: Shorten(block), Text: Shorten(text)}
	if strings.Contains(block+text, unset) || slices.ContainsFunc(f.list, func(o *Error) bool { return *o == *e }) {
		return
	}
	if len(f.list) == MaxErrors {
		e = &Error{Pos: pos, Text: "and more: fix these first"}
	}
	f.file(pos.File)
	f.list = append(f.list, e)
}

func (f *faults) file(name string) {
	if !slices.Contains(f.files, name) {
		f.files = append(f.files, name)
	}
}

// sorted returns everything collected, in the order of the files.
func (f *faults) sorted() []*Error {
	slices.SortStableFunc(f.list, func(a, b *Error) int {
		return cmp.Or(slices.Index(f.files, a.Pos.File)-slices.Index(f.files, b.Pos.File), a.Pos.Line-b.Pos.Line)
	})
	return f.list
}

// join returns everything collected, or nil.
func (f *faults) join() error {
	errs := make([]error, len(f.list))
	for i, e := range f.sorted() {
		errs[i] = e
	}
	return errors.Join(errs...)
}
