package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// At level 2, redirects and rewrites keep their regular expressions, which the ingress applies to each request.
// At level 1, and where that fails, samples reduce them to literal paths: see rewrite.go.

// checkRouter is check, in the way that serves the router.
func (t *translation) checkRouter(r *router) {
	notOptedIn := t.needsLevel2("its redirect or rewrite")
	r.literal = notOptedIn != nil
	if r.err != nil {
		return
	}
	t.check(r)
	if r.err == nil || r.err == errUnattached || !r.rewrites {
		return
	}
	other := *r
	other.literal = !r.literal
	other.err = nil
	other.paths = nil
	other.responds = false
	t.check(&other)
	switch {
	case other.err != nil && other.err != errUnattached:
	case notOptedIn != nil:
		r.err = notOptedIn
	default:
		*r = other
	}
}

// dynamic reports whether a middleware that changes the path or redirects may use a regular expression.
func (q *request) dynamic() bool {
	q.router.rewrites = true
	return !q.router.literal
}

// rewritten reports whether the path may no longer be the client's.
func (q *request) rewritten() bool { return q.path != q.asked || len(q.route.Rewrites) > 0 }

// replacement returns a text as one word. A group that no expression has stands for the empty text.
func replacement(text string) string {
	return cmp.Or(strings.ReplaceAll(text, " ", "%20"), "${_none}")
}

// literally returns the replacement that gives a path.
func literally(path string) string { return replacement(strings.ReplaceAll(path, "$", "$$")) }

// stripFirst removes the first of some expressions that matches at the start of the path.
func (q *request) stripFirst(exprs []string) error {
	if len(exprs) == 0 {
		return nil
	}
	exprs = slices.Clone(exprs)
	for i, expr := range exprs {
		if _, err := regexp.Compile(expr); err != nil {
			return errRegexSyntax
		}
		exprs[i] = "(?:" + expr + ")"
	}
	return q.set("rewrite", withoutBlanks(strings.Join(exprs, "|")))
}

func (q *request) stripPrefixRegex(o options) error {
	if !q.dynamic() {
		return unsupported("stripprefixregex")
	}
	return q.stripFirst(list(o["regex"]))
}

// anyScheme begins an expression that treats HTTP and HTTPS alike.
var anyScheme = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\^?(\((\?:)?)?https\?`) })

func (q *request) redirectByRule(o options) error {
	re, err := regexp.Compile(o["regex"])
	if err != nil {
		return errRegexSyntax
	}
	permanent, err := o.flag("permanent")
	if err != nil {
		return err
	}
	if q.rewritten() {
		return errors.New("it is not supported after a middleware that changes the path")
	}
	sample := "://" + strings.Replace(cmp.Or(q.host, otherHost), "*", "other", 1) + q.asked
	if !q.tls && re.ReplaceAllString("http"+sample, o["replacement"]) == "https"+sample {
		q.upgraded = true
		return nil
	}
	// The route of a plain router also serves HTTPS, which must not get past the redirect.
	if !q.tls && !anyScheme().MatchString(o["regex"]) {
		q.route.RedirectAsHTTP = true
	}
	return q.set("redirect_regexp", withoutBlanks(o["regex"]), replacement(o["replacement"]), fmt.Sprint(redirectStatus(permanent)))
}
