package usertext

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Trim removes from both ends of an argument, label or variable what was not typed on purpose: the CR of a script
// from Windows, and the Unicode spaces and invisible characters that come with text from a web page.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool {
		return r == '\r' || isInvisible(r) || r >= utf8.RuneSelf && unicode.IsSpace(r)
	})
}

// Value is Trim for a value that is not free text. It refuses what a word processor has changed, because the
// shell or the runtime has then split the words in another way than the writer meant.
func Value(s string) (string, error) {
	s = Trim(s)
	before := '='
	for i, r := range s {
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(s[i:], string(r)):
			return s, fmt.Errorf("%q: %s: use UTF-8", s, notUTF8(s[i]))
		case isCurlyQuote(r) && before == '=':
			return s, fmt.Errorf(`%q: typographic quote %c (%U): write " instead, or no quotes`, s, r, r)
		case i == 0 && (r >= '‐' && r <= '―' || r == '−'):
			return s, fmt.Errorf("%q: typographic dash %c (%U): write - or -- instead", s, r, r)
		}
		before = r
	}
	return s, nil
}

// Compact returns a token or key without the spaces, line ends, invisible characters and quotes that mail and
// chat programs put into it and around it.
func Compact(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || isInvisible(r) {
			return -1
		}
		return r
	}, s)
	return strings.TrimFunc(s, func(r rune) bool { return isCurlyQuote(r) || strings.ContainsRune("\"'`", r) })
}

// NotA returns the error for a word of a file that is not what it has to be, such as "an address". If the word has a
// character that explains this, the error names it.
func NotA(what, word string) error {
	cause := ""
	if t, err := (Kind{Limit: miB}).Decode([]byte(word)); err == nil && t.Flaws.Count > 0 {
		cause = ": " + t.Flaws.First[0].Text
	}
	return fmt.Errorf("%.80q is not %s%s", word, what, cause)
}
