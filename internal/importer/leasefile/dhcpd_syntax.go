package leasefile

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// statement is "WORD...;" or "WORD... { STATEMENT... }" in a file of ISC dhcpd. Strings keep their quotes.
type statement struct {
	source string
	words  []string // at least one
	block  []*statement
}

// word returns a word without its quotes, or "".
func (s *statement) word(i int) string { return unquote(field(s.words, i)) }

// keyword returns the first word in lower case. For an option, its name follows.
func (s *statement) keyword() string {
	if strings.EqualFold(s.words[0], "option") {
		return strings.ToLower("option " + s.word(1))
	}
	return strings.ToLower(s.words[0])
}

func unquote(s string) string {
	if plain, err := strconv.Unquote(s); err == nil {
		return plain
	}
	return strings.Trim(s, `"`)
}

var dhcpdToken = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`#.*|"(?:[^"\\]|\\(?s:.))*"|[^\s{};,"#]+|[\n{};"]`)
})

const maxNesting = 100

// statements parses a file of ISC dhcpd.
func statements(f *file) ([]*statement, error) {
	const cutOff = "correct it, or copy the file again if it was cut off"
	open, next, line := []*statement{{}}, &statement{}, 1
	for _, token := range dhcpdToken().FindAllString(f.text, -1) {
		parent := open[len(open)-1]
		// The definition of an option has braces within a statement: option x code 1 = { text, text };
		definition := len(next.words) > 2 && next.words[2] == "code"
		switch {
		case token == "\n" || token[0] == '#' || token == ";" && next.words == nil:
		case token == `"`:
			return nil, fmt.Errorf("%s: a string has no end: %s", f.at(line), cutOff)
		case token == ";":
			parent.block, next = append(parent.block, next), &statement{}
		case definition || token != "{" && token != "}":
			if next.words == nil {
				next.source = f.at(line)
			}
			next.words = append(next.words, token)
		case token == "{" && next.words != nil && len(open) < maxNesting:
			parent.block, open, next = append(parent.block, next), append(open, next), &statement{}
		case token == "}" && next.words == nil && len(open) > 1:
			open = open[:len(open)-1]
		default:
			return nil, fmt.Errorf("%s: unexpected %s: check the semicolons and braces before it", f.at(line), token)
		}
		line += strings.Count(token, "\n")
	}
	if next.words == nil {
		next = open[len(open)-1]
	}
	if next.words != nil {
		return nil, fmt.Errorf("%s: this statement has no end: %s", next.source, cutOff)
	}
	return open[0].block, nil
}
