package scenario

import "testing"

func TestBareAlternative(t *testing.T) {
	for _, pattern := range []string{`20 w1|w2`, `(?i)a|b`, `\(a|b\)`, `[(]a|b`, `(a|b)|c`} {
		if !hasBareAlternative(pattern) {
			t.Errorf("%s is accepted", pattern)
		}
	}
	for _, pattern := range []string{`20 (w1|w2)`, `a\|b`, `[^|]`, `((a)|b)`} {
		if hasBareAlternative(pattern) {
			t.Errorf("%s is refused", pattern)
		}
	}
}
