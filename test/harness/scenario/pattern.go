package scenario

import "regexp"

// mustMatch compiles a pattern that some output has to match. It refuses a | outside of parentheses:
// `20 w1|w2` looks like a count of 20, but accepts any output with w2.
func (s *Scenario) mustMatch(pattern string) *regexp.Regexp {
	s.t.Helper()
	if hasBareAlternative(pattern) {
		s.t.Fatalf("pattern %q: put the alternatives in parentheses", pattern)
	}
	return regexp.MustCompile("(?m)" + pattern)
}

var escapeOrClass = regexp.MustCompile(`\\.|\[(\\.|[^]])+\]`)

func hasBareAlternative(pattern string) bool {
	depth := 0
	for _, r := range escapeOrClass.ReplaceAllString(pattern, "") {
		switch {
		case r == '(':
			depth++
		case r == ')':
			depth--
		case r == '|' && depth == 0:
			return true
		}
	}
	return false
}
