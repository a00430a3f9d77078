package config

import (
	"bytes"

	"nodenet/internal/base/usertext"
)

// saved is what the parser knows of how its files were saved.
type saved struct {
	flaws  faults // notices, or the likely cause of errors
	loneCR Pos    // a file in which a CR without LF ends a line; zero: none
	dropCR bool   // a CR ends no line
}

// decode returns the plain text of a file.
func (s *saved) decode(file string, data []byte) ([]byte, error) {
	if s.dropCR {
		data = bytes.ReplaceAll(data, []byte("\r"), nil)
	}
	t, err := usertext.Nodefile.Decode(data)
	if err != nil {
		return nil, err
	}
	if bytes.Count(t.Bytes, []byte("\n")) > bytes.Count(data, []byte("\n")) {
		s.loneCR = Pos{File: file, Line: 1}
	}
	for _, f := range t.Flaws.First {
		s.flaws.add(Pos{File: file, Line: f.Line}, "", "%s", f.Text)
	}
	if more := t.Flaws.Count - len(t.Flaws.First); more > 0 {
		s.flaws.add(Pos{File: file, Line: t.Flaws.First[len(t.Flaws.First)-1].Line}, "", "and %d more such lines", more)
	}
	return t.Bytes, nil
}

// report adds the flaws to a list of errors or notices.
func (s *saved) report(to *faults) {
	for _, f := range s.flaws.list {
		to.add(f.Pos, "", "%s", f.Text)
	}
}
