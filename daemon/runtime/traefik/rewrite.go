package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// This file has the middlewares that change a path or redirect. Each names the paths at which its effect changes, so
// that they get samples of their own.

// named notes a path that a middleware tests for. It is one of the client's only while nothing has changed the path.
func (q *request) named(path string) error {
	if !isLiteralPath(path) {
		return fmt.Errorf("path %q is not supported: it needs a path without patterns", path)
	}
	if q.path != q.asked && path != "/" {
		return errors.New("it is not supported after a middleware that changes the path")
	}
	if !slices.Contains(q.router.paths, path) {
		if max(len(q.router.rule.hosts), 1)*len(q.router.paths) >= maxPlaces {
			return fmt.Errorf("the router has more than %d combinations of hosts and paths", maxPlaces)
		}
		q.router.paths = append(q.router.paths, path)
	}
	return nil
}

func (q *request) stripPrefix(o options) error {
	prefixes := list(o["prefixes"])
	if q.dynamic() && q.rewritten() {
		for i, prefix := range prefixes {
			prefixes[i] = regexp.QuoteMeta(prefix)
		}
		return q.stripFirst(prefixes)
	}
	for _, prefix := range prefixes {
		if err := q.named(prefix); err != nil {
			return err
		}
	}
	for _, prefix := range prefixes {
		if rest, ok := strings.CutPrefix(q.path, prefix); ok {
			q.path, q.prefix = join("/", rest), prefix
			break
		}
	}
	return nil
}

func (q *request) addPrefix(o options) error {
	if len(q.route.Rewrites) > 0 {
		return q.set("rewrite", "^", literally(o["prefix"]))
	}
	q.path = join("/", o["prefix"]+q.path)
	return nil
}

func (q *request) replacePath(o options) error {
	if q.dynamic() && (len(q.route.Rewrites) > 0 || strings.Contains(q.path, marker)) {
		return q.set("rewrite", "^.+$", literally(o["path"]))
	}
	q.path = join("/", o["path"])
	return nil
}

func (q *request) replacePathRegex(o options) error {
	if q.dynamic() {
		return q.set("rewrite", withoutBlanks(o["regex"]), replacement(o["replacement"]))
	}
	re, err := q.pattern(o["regex"], "")
	if err == nil {
		q.path = join("/", re.ReplaceAllString(q.path, o["replacement"]))
	}
	return err
}

func (q *request) redirectScheme(o options) error {
	if o["scheme"] != "https" || cmp.Or(o["port"], "443") != "443" {
		return errors.New("redirectscheme is only supported to https on port 443")
	}
	q.upgraded = !q.tls
	return nil
}

// otherHost is the host of a sample for the names that no rule has.
const otherHost = "other.invalid"

func (q *request) redirectRegex(o options) error {
	if q.dynamic() {
		return q.redirectByRule(o)
	}
	if isWildcard(q.host) {
		return errPattern
	}
	re, err := q.pattern(o["regex"], "://")
	permanent, bad := o.flag("permanent")
	if err = cmp.Or(err, bad); err != nil {
		return err
	}
	host := cmp.Or(q.host, otherHost)
	asked := map[bool]string{false: "http://", true: "https://"}[q.tls] + host + q.asked
	switch to := re.ReplaceAllString(asked, o["replacement"]); to {
	case asked:
	case "https://" + host + q.asked:
		q.upgraded = true
	default:
		q.location = to
		q.route.RedirectStatus = redirectStatus(permanent)
		if q.host == "" {
			q.location = strings.TrimPrefix(strings.TrimPrefix(to, "http://"+host), "https://"+host)
		}
		if strings.Contains(q.location, otherHost) {
			return errors.New("redirectregex to a name that depends on the request needs a rule with Host")
		}
	}
	return nil
}

func redirectStatus(permanent bool) int {
	if permanent {
		return http.StatusMovedPermanently
	}
	return http.StatusFound
}

var errRegexSyntax = errors.New("its regex has a syntax error")

var errPattern = errors.New("its regex is not supported: it needs literal paths, with .* or .+ only for the host and the rest")

// pattern compiles a regular expression for paths, or for URLs if beforeHost is "://". It accepts only those that
// samples can tell all about.
func (q *request) pattern(expr, beforeHost string) (*regexp.Regexp, error) {
	re, err := regexp.Compile(expr)
	if err != nil {
		return nil, errRegexSyntax
	}
	tree, _ := syntax.Parse(expr, syntax.Perl) // as in Compile
	texts := expand(tree)
	if texts == nil {
		return nil, errPattern
	}
	for _, text := range texts {
		if _, rest, ok := strings.Cut(text, beforeHost); ok {
			text = rest
		}
		host, path, _ := strings.Cut(text, "/")
		path = strings.TrimRight(path, anyText)
		if beforeHost == "" && strings.Trim(host, anyText) != "" || strings.ContainsAny(path, anyText+anySegment) {
			return nil, errPattern
		}
		if q.host == "" && strings.Trim(host, anyText+anySegment) != "" {
			q.router.report.Problem = "its redirectregex tests the host name, and applies only to names in a rule with Host"
			q.router.report.Unused = true
		}
		if err := q.named("/" + path); err != nil {
			return nil, err
		}
	}
	return re, nil
}

// Wildcards in the results of expand.
const (
	anyText    = "\x00"
	anySegment = "\x01"
)

const maxExpansions = 32

// expand returns the texts that an expression matches; nil: there are too many. A single dot stands for itself, as
// its writer means in /.well-known.
func expand(re *syntax.Regexp) (texts []string) {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase == 0 {
			return []string{string(re.Rune)}
		}
	case syntax.OpAnyCharNotNL, syntax.OpAnyChar:
		return []string{"."}
	case syntax.OpEmptyMatch, syntax.OpBeginText, syntax.OpEndText:
		return []string{""}
	case syntax.OpCapture:
		return expand(re.Sub[0])
	case syntax.OpStar, syntax.OpPlus:
		if op := re.Sub[0].Op; op == syntax.OpAnyCharNotNL || op == syntax.OpAnyChar {
			return []string{anyText}
		} else if re.Sub[0].String() == "[^/]" {
			return []string{anySegment}
		}
	case syntax.OpQuest:
		if texts = expand(re.Sub[0]); texts != nil {
			return append(texts, "")
		}
	case syntax.OpAlternate, syntax.OpConcat:
		return expandEach(re)
	}
	return nil
}

func expandEach(re *syntax.Regexp) (texts []string) {
	for i, sub := range re.Sub {
		next := expand(sub)
		if re.Op == syntax.OpAlternate || i == 0 {
			texts = append(texts, next...)
		} else {
			var joined []string
			for _, text := range texts {
				for _, more := range next {
					joined = append(joined, text+more)
				}
			}
			texts = joined
		}
		if next == nil || len(texts) > maxExpansions {
			return nil
		}
	}
	return texts
}
