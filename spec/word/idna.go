package word

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

// IsASCII reports whether s has no other characters.
func IsASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf })
}

// Punycode returns an international domain name as clients send it (RFC 5891, with the mapping of UTS 46):
// xn--bcher-kva.example for Bücher.example. Labels in ASCII, such as * and _dmarc, stay as they are. With an error,
// so does the whole name.
func Punycode(name string) (string, error) {
	if IsASCII(name) {
		return name, nil
	}
	if !utf8.ValidString(name) {
		return name, fmt.Errorf("%q: not UTF-8, but in an 8-bit encoding such as Latin-1, write it in UTF-8", name)
	}
	labels := strings.Split(name, ".")
	for i, l := range labels {
		if IsASCII(l) {
			continue
		}
		for _, r := range l {
			if !inNames(r) {
				return name, fmt.Errorf("%s: a domain name cannot contain %q (%U), type the name again", name, r, r)
			}
		}
		var err error
		if labels[i], err = idna.Lookup.ToASCII(l); err != nil {
			return name, fmt.Errorf("%s: not an international domain name (%w), write it in punycode (xn--…)", name, err)
		}
	}
	return strings.Join(labels, "."), nil
}

// inNames reports whether a character can be in a label. Package idna would also encode typographic quotes and
// dashes, which nobody means as a part of a name. The list has the punctuation of RFC 5892 appendix A, and the dots
// of East Asian keyboards.
func inNames(r rune) bool {
	return r < utf8.RuneSelf || unicode.In(r, unicode.Letter, unicode.Mark, unicode.Digit, unicode.Join_Control) ||
		strings.ContainsRune("·͵׳״・。．｡", r)
}
