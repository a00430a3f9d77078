package config

import (
	"bytes"
	"net"
	"net/netip"
	"strings"

	"nodenet/config/usertext"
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

// cutWords finds words of which the lexer has dropped the part from a # on, such as dnsmasq's 192.0.2.53#5353. Text
// after the # is taken for a comment unless it is a number or the word is a path or URL.
func (s *saved) cutWords(data []byte, toks []token) {
	no := 0
	for line := range strings.Lines(string(data)) {
		no++
		for len(toks) > 0 && toks[0].pos.Line < no {
			toks = toks[1:]
		}
		if !strings.Contains(line, "#") {
			continue
		}
		read := map[string]Pos{}
		for ; len(toks) > 0 && toks[0].pos.Line == no; toks = toks[1:] {
			read[toks[0].text] = toks[0].pos
		}
		words := strings.Fields(line)
		for i, w := range words {
			kept, lost, _ := strings.Cut(w, "#")
			if kept == "" {
				break
			}
			pos, ok := read[kept]
			if !ok || lost == "" {
				continue
			}
			if at, err := netip.ParseAddrPort(net.JoinHostPort(kept, lost)); err == nil {
				s.flaws.add(pos, "", "%s: the part from # on is dropped, write the port as in %s", w, at)
			} else if '0' <= lost[0] && lost[0] <= '9' || kept[0] == '/' || strings.Contains(kept, "://") {
				s.flaws.add(pos, "", "%s: the part from # on is dropped, put the word in double quotes, or a blank "+
					"before a comment", shownWord(words[:i+1]))
				break // the rest of the line is a comment
			}
		}
	}
}

// report adds the flaws to a list of errors or notices.
func (s *saved) report(to *faults) {
	for _, f := range s.flaws.list {
		to.add(f.Pos, "", "%s", f.Text)
	}
}
