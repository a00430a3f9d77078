package word

import (
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"sync"
	"unicode"
)

// The functions of this file find words that are valid but are most likely typing mistakes. Stored records and
// Nodefiles may have such words, so no parser refuses them.

// quotes are those of shells, YAML and word processors.
const quotes = "\"'`“”„‘’‚«»"

func invisible(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) && r != ' ' }

// Bare returns s without invisible characters, and without the quotes, blanks and separators around it.
func Bare(s string) string {
	return strings.Trim(strings.Map(func(r rune) rune {
		if invisible(r) && !unicode.IsSpace(r) {
			return -1
		}
		return r
	}, s), quotes+";, \t\r\n\u00a0")
}

// Stray finds the punctuation of other languages around a word, such as a final semicolon.
func Stray(s string) error {
	if bare := Bare(s); bare != s && bare != "" {
		return fmt.Errorf("%s: %s would be part of the value, write %s", Shown(s), strayPart(s), Shown(bare))
	}
	return nil
}

// strayPart names what Bare removes from s.
func strayPart(s string) string {
	switch {
	case strings.ContainsFunc(s, invisible):
		return "an invisible character"
	case strings.ContainsAny(s, quotes):
		return "the quotes"
	case strings.Contains(s, ";"):
		return "the semicolon"
	case strings.Contains(s, ","):
		return "the comma"
	}
	return "the blank"
}

// Shown returns s for a message, in quotes and with escapes if some of it could not be seen otherwise.
func Shown(s string) string {
	if strings.ContainsFunc(s, invisible) || strings.TrimSpace(s) != s {
		return fmt.Sprintf("%+q", s)
	}
	return s
}

// MeantLabels returns the KEY=VALUE words that the writer of one such word had in mind, if it has the quotes,
// brackets or separators of another language: app=db and tier=back for app="db",tier=back. It is nil if the word
// is fine, or if its meaning is not certain.
func MeantLabels(s string) (meant []string) {
	bare := func(part string) string { return Bare(strings.Trim(Bare(part), "{}[]()")) }
	separates := func(r rune) bool { return r == ',' || r == ';' || r == '&' || unicode.IsSpace(r) }
	for part := range strings.FieldsFuncSeq(blanksAtEquals().ReplaceAllString(s, "="), separates) {
		if bare(part) == "" {
			continue
		}
		k, v, _ := strings.Cut(part, "=")
		k, v = bare(k), bare(strings.TrimPrefix(v, "="))
		if k == "" || v == "" || isPattern(k, v) || strings.ContainsAny(k+v, quotes+"{}[]()") {
			return nil
		}
		meant = append(meant, k+"="+v)
	}
	if len(meant) == 1 && meant[0] == s {
		return nil
	}
	return meant
}

var blanksAtEquals = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\s*=\s*`) })

// isPattern reports whether a label is written as a negation, a wildcard, alternatives or a regular expression.
func isPattern(key, value string) bool {
	return strings.ContainsAny(key, "!*<>~") || strings.ContainsAny(value, "*|") || strings.IndexAny(value, "~!^") == 0
}

// SelectorTypo finds a KEY=VALUE word that asks for another label than it seems to.
func SelectorTypo(s string) error {
	k, v, _ := strings.Cut(s, "=")
	if meant := MeantLabels(s); meant != nil {
		return fmt.Errorf("%s: selects a label with exactly these characters, write %s", Shown(s), strings.Join(meant, " "))
	}
	switch {
	case isPattern(k, v) || strings.ContainsAny(s, ",;"):
		return fmt.Errorf("%s: a selector has no lists, patterns or negations, write KEY=VALUE with one exact value", Shown(s))
	case strings.HasPrefix(v, "$"):
		return fmt.Errorf("%s: the variable is not replaced, write its value, or {$NAME} in a file", Shown(s))
	case Bare(k) != k || Bare(v) != v:
		return fmt.Errorf("%s: %s would be part of the label, write KEY=VALUE alone", Shown(s), strayPart(s))
	}
	return nil
}

// HostTypo finds a mistyped address that passes for a host name. No top-level domain is a number (RFC 3696 section 2).
func HostTypo(s string) error {
	host := s
	if h, _, err := net.SplitHostPort(s); err == nil {
		host = h
	}
	if _, err := netip.ParseAddr(host); err != nil && strings.Contains(host, ".") && strings.Trim(host, "0123456789.") == "" {
		return fmt.Errorf("%s: neither an address nor a host name, write e.g. 192.0.2.1", s)
	}
	return nil
}

// macForms are the ways in which systems print a MAC: Linux and Windows; Cisco and Huawei; HP; Hyper-V.
var macForms = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?i:[0-9a-f]{2}((:[0-9a-f]{2}){5}|(-[0-9a-f]{2}){5})|` +
		`[0-9a-f]{4}((\.[0-9a-f]{4}){2}|(-[0-9a-f]{4}){2})|[0-9a-f]{6}-?[0-9a-f]{6})$`)
})

var macSeparators = strings.NewReplacer(":", "", "-", "", ".", "")

// MAC parses the Ethernet address of an interface and writes it as the kernel does.
func MAC(s string) (string, error) {
	m, err := net.ParseMAC(s)
	if err != nil && macForms().MatchString(s) {
		m, err = hex.DecodeString(macSeparators.Replace(s))
	}
	if err != nil || len(m) != 6 || m[0]&1 != 0 {
		return "", fmt.Errorf("MAC %q: want a unicast address like 02:00:00:00:00:01", s)
	}
	return m.String(), nil
}

var nearMAC = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?i:[0-9a-fo]{1,3}(-[0-9a-z]{1,3}){4,7})$`)
})

// LikeMAC reports whether a name is a MAC with hyphens, perhaps with a group too many, too few or mistyped.
func LikeMAC(s string) bool {
	return nearMAC().MatchString(s) && strings.ContainsAny(s, "0123456789")
}
