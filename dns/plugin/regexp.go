package plugin

import (
	"fmt"
	"regexp"
	"runtime"
	"sync"
	"weak"
)

// maxRegexp bounds expressions: they come from files that people share.
const maxRegexp = 10000

// Regexp parses a regular expression (RE2 syntax).
func Regexp(s string) (*regexp.Regexp, error) {
	if len(s) > maxRegexp {
		return nil, fmt.Errorf("%.20s…: the regular expression is longer than %d bytes, shorten it", s, maxRegexp)
	}
	re, err := Compile(s)
	if err != nil {
		return nil, fmt.Errorf("%s: not a regular expression: %w", s, err)
	}
	return re, nil
}

// compiled is the result of one text. It lives as long as a directive points to re.
type compiled struct {
	re  regexp.Regexp
	err error
}

var regexps sync.Map // text → weak.Pointer[compiled]

// Compile is regexp.Compile with one result for all directives that have the same text: a snippet may be imported
// thousands of times. Callers must not change the result.
func Compile(text string) (*regexp.Regexp, error) {
	var c *compiled
	if known, ok := regexps.Load(text); ok {
		c = known.(weak.Pointer[compiled]).Value()
	}
	if c == nil {
		re, err := regexp.Compile(text)
		if c = (&compiled{err: err}); err == nil {
			c.re = *re
		}
		ref := weak.Make(c)
		regexps.Store(text, ref)
		runtime.AddCleanup(c, func(text string) { regexps.CompareAndDelete(text, ref) }, text)
	}
	if c.err != nil {
		return nil, c.err
	}
	return &c.re, nil
}
