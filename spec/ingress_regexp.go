package spec

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"nodenet/spec/word"
)

// Match is a condition of a route: a regular expression in Go's syntax, which need not match the whole text.
type Match struct {
	Regexp string `json:"regexp" cbor:"1,keyasint"`
	Not    bool   `json:"not,omitempty" cbor:"2,keyasint,omitempty"` // the text must not match
}

// RedirectRule redirects the requests whose URL matches. The URL is as the client wrote it, with scheme and query.
type RedirectRule struct {
	Regexp string `json:"regexp" cbor:"1,keyasint"`
	To     string `json:"to" cbor:"2,keyasint"`                         // replaces each match; ${1} is its first group
	Status int    `json:"status,omitempty" cbor:"3,keyasint,omitempty"` // 0: 308
}

// RewriteRule changes the path that the service gets.
type RewriteRule struct {
	Regexp string `json:"regexp" cbor:"1,keyasint"`
	// To replaces each match in the escaped path. Empty: a match at the start is a prefix to strip.
	To string `json:"to,omitempty" cbor:"2,keyasint,omitempty"`
}

// These bound the work for a request. Matching takes time in proportion to the text and the instructions.
const (
	maxRegexpBytes        = 1024
	maxRegexpInstructions = 2000
	// MaxRegexps is the limit of one route.
	MaxRegexps = 64
)

// Conditional reports whether a route takes only some of the requests for its host and path.
func (r *IngressRoute) Conditional() bool { return r.Name != "" }

// Regexps counts the route's regular expressions.
func (r *IngressRoute) Regexps() int {
	return len(r.MatchHost) + len(r.MatchPath) + len(r.RedirectRules) + len(r.Rewrites)
}

// OnlyRedirects reports whether a valid route has no service.
func (r *IngressRoute) OnlyRedirects() bool {
	return r.Redirect != "" || r.Service == "" && len(r.RedirectRules) > 0
}

// Destination is the service as people write it or, without one, the target of the first redirect.
func (r *IngressRoute) Destination() string {
	switch {
	case r.Redirect != "":
		return r.Redirect
	case r.OnlyRedirects():
		return r.RedirectRules[0].To
	}
	return r.To()
}

// Bare returns a route for the same requests, without a service or other settings.
func (r *IngressRoute) Bare() IngressRoute {
	return IngressRoute{Host: r.Host, Path: r.Path, Exact: r.Exact, Name: r.Name, MatchHost: r.MatchHost,
		MatchPath: r.MatchPath}
}

// CheckRegexp returns why a route cannot have a regular expression, or nil.
func CheckRegexp(expr string) error {
	if expr == "" || len(expr) > maxRegexpBytes {
		return fmt.Errorf("%s: a regular expression has 1 to %d bytes", word.Shown(expr), maxRegexpBytes)
	}
	if strings.ContainsFunc(expr, isBlankOrControl) {
		return fmt.Errorf(`%s: has a blank or a control character, write \s or \x20`, word.Shown(expr))
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	if bad, ok := errors.AsType[*syntax.Error](err); ok {
		return fmt.Errorf("%s: %s, write a regular expression in Go's syntax (RE2)", word.Shown(expr), bad.Code)
	} else if err != nil {
		return fmt.Errorf("%s: %w", word.Shown(expr), err)
	}
	if program, err := syntax.Compile(tree.Simplify()); err != nil || len(program.Inst) > maxRegexpInstructions {
		return fmt.Errorf("%s: is too complex, use smaller repeat counts", word.Shown(expr))
	}
	return nil
}

func isBlankOrControl(c rune) bool { return unicode.IsSpace(c) || unicode.IsControl(c) }

func matchSetting(name, help string, at func(*IngressRoute) *[]Match) Setting[IngressRoute] {
	return Setting[IngressRoute]{
		Name: name, Args: "[not] REGEXP", Help: help, Repeat: true, Commas: true,
		Typos: func(args []string) error { return quotedTypo(args[len(args)-1]) },
		Set: func(r *IngressRoute, args []string) error {
			m := Match{Regexp: args[len(args)-1], Not: len(args) > 1}
			if m.Not && args[0] != "not" {
				return fmt.Errorf("%s: write one regular expression on each line, or `not` before it", word.Shown(args[0]))
			}
			*at(r) = append(slices.Clip(*at(r)), m)
			return CheckRegexp(m.Regexp)
		},
		Lines: func(r *IngressRoute) []Directive {
			return linesOf(*at(r), func(m Match) []string {
				if m.Not {
					return []string{"not", m.Regexp}
				}
				return []string{m.Regexp}
			})
		},
	}
}

// quotedTypo finds the quotes of a shell or of Traefik around an expression.
func quotedTypo(expr string) error {
	if len(expr) > 1 && strings.ContainsAny(expr[:1], "'`\"") && expr[0] == expr[len(expr)-1] {
		return fmt.Errorf("%s: the quotes are a part of the expression, remove them", word.Shown(expr))
	}
	return nil
}

var redirectRuleSetting = Setting[IngressRoute]{
	Name: "redirect_regexp", Args: "REGEXP URL [STATUS]", Repeat: true, Commas: true, Typos: redirectTypo,
	Help: "redirect requests whose whole URL, with scheme and query, has a match; URL replaces it, and ${1} is its first group",
	Set: func(r *IngressRoute, args []string) error {
		rule := RedirectRule{Regexp: args[0], To: args[1]}
		if err := checkReplacement(rule.Regexp, rule.To); err != nil {
			return err
		}
		if len(args) > 2 {
			var err error
			if rule.Status, err = parseRedirectStatus(args[2]); err != nil {
				return err
			}
		}
		r.RedirectRules = append(slices.Clip(r.RedirectRules), rule)
		return nil
	},
	Lines: func(r *IngressRoute) []Directive {
		return linesOf(r.RedirectRules, func(rule RedirectRule) []string {
			if rule.Status == 0 {
				return []string{rule.Regexp, rule.To}
			}
			return []string{rule.Regexp, rule.To, strconv.Itoa(rule.Status)}
		})
	},
}

func redirectTypo(args []string) error {
	if rest, ok := strings.CutPrefix(args[0], "^/"); ok {
		return fmt.Errorf("%s: never matches, since it sees the whole URL: write %s", word.Shown(args[0]),
			word.Shown("^https?://[^/]+/"+rest))
	}
	return replacementTypo(args)
}

func parseRedirectStatus(s string) (int, error) {
	if _, err := word.OneOf("301", "302", "307", "308")(s); err != nil {
		return 0, err
	}
	return strconv.Atoi(s)
}

var rewriteSetting = Setting[IngressRoute]{
	Name: "rewrite", Args: "REGEXP [TEXT]", Repeat: true, Commas: true, Typos: replacementTypo,
	Help: "replace each match in the path before forwarding the request; without TEXT: strip a matching prefix",
	Set: func(r *IngressRoute, args []string) error {
		if len(args) == 1 {
			r.Rewrites = append(slices.Clip(r.Rewrites), RewriteRule{Regexp: args[0]})
			return CheckRegexp(args[0])
		}
		r.Rewrites = append(slices.Clip(r.Rewrites), RewriteRule{Regexp: args[0], To: args[1]})
		return checkReplacement(args[0], args[1])
	},
	Lines: func(r *IngressRoute) []Directive {
		return linesOf(r.Rewrites, func(rule RewriteRule) []string {
			if rule.To == "" {
				return []string{rule.Regexp}
			}
			return []string{rule.Regexp, rule.To}
		})
	},
}.WithSecret(Secret[IngressRoute]{Text: hideReplacements, Value: func(r *IngressRoute, mask Mask) { // as replace_prefix
	r.Rewrites = slices.Clone(r.Rewrites)
	for i := range r.Rewrites {
		r.Rewrites[i].To = hideAll(r.Rewrites[i].To, mask)
	}
}})

// hideReplacements masks what follows the expression on each line.
func hideReplacements(text string, mask Mask) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		line = strings.TrimSpace(line)
		if gap := strings.IndexFunc(line, unicode.IsSpace); gap >= 0 {
			lines[i] = maskFrom(line, gap+1, mask)
		}
	}
	return strings.Join(lines, "\n")
}

func checkReplacement(expr, to string) error {
	if to == "" || len(to) > maxRegexpBytes || strings.ContainsFunc(to, isBlankOrControl) {
		return fmt.Errorf("%s: a replacement has 1 to %d bytes, and %%20 for a blank", word.Shown(to), maxRegexpBytes)
	}
	return CheckRegexp(expr)
}

var groupReference = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\$\$|\$\{?(\w+)`) })

// replacementTypo finds a group that the expression lacks. Go takes $1x for the group "1x", which is then empty.
func replacementTypo(args []string) error {
	re, err := regexp.Compile(args[0])
	if err != nil || len(args) == 1 {
		return quotedTypo(args[0])
	}
	for _, found := range groupReference().FindAllStringSubmatch(args[1], -1) {
		n, err := strconv.Atoi(found[1])
		known := found[1] == "" || re.SubexpIndex(found[1]) >= 0 || err == nil && n <= re.NumSubexp()
		if !known {
			return fmt.Errorf("%s: names a group that the expression lacks, write ${1} for the first", word.Shown(args[1]))
		}
	}
	return quotedTypo(args[0])
}

// validateRegexps finds the settings with regular expressions that cannot be combined.
func (r *IngressRoute) validateRegexps() error {
	conditions := len(r.MatchHost) + len(r.MatchPath)
	switch {
	case r.Regexps() > MaxRegexps:
		return fmt.Errorf("%d regular expressions, write at most %d", r.Regexps(), MaxRegexps)
	case conditions > 0 && r.Name == "":
		named := *r
		named.Name = "NAME"
		return fmt.Errorf("match_host and match_path need a route with a name: write %s", named.Key())
	case conditions == 0 && r.Name != "":
		return fmt.Errorf("@%s: a route with a name needs match_host or match_path: add one", r.Name)
	case r.RedirectAsHTTP && len(r.RedirectRules) == 0:
		return errors.New("redirect_as_http needs redirect_regexp: add it")
	}
	return nil
}

// matchesLocalUse reports whether a condition for the host ends in a local-use domain, as ^.+\.lan$ does.
func (r *IngressRoute) matchesLocalUse() bool {
	return slices.ContainsFunc(r.MatchHost, func(m Match) bool {
		end := strings.TrimRight(strings.ReplaceAll(m.Regexp, `\.`, "."), "$)")
		return !m.Not && LocalUseDomain(end) != ""
	})
}
