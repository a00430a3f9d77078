package traefik

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"sync"

	"nodenet/spec"
	"nodenet/spec/word"
)

// pattern is a regular expression of a rule.
type pattern struct {
	patternID
	re *regexp.Regexp
	// affix is the text with which all its paths begin, or all its hosts end.
	affix string
}

type patternID struct {
	expr   string
	ofHost bool
}

func newPattern(expr string, ofHost bool) (*pattern, error) {
	expr = withoutBlanks(expr)
	if err := spec.CheckRegexp(expr); err != nil {
		return nil, err
	}
	if !ofHost && strings.Contains(expr, "%") {
		return nil, fmt.Errorf("%s: routes match the decoded path, write the character instead of its escape", word.Shown(expr))
	}
	p := &pattern{patternID: patternID{expr, ofHost}, re: regexp.MustCompile(expr)}
	if tree := treeOf(expr); tree.Op == syntax.OpConcat {
		anchor := tree.Sub[0]
		next := tree.Sub[1]
		want := syntax.OpBeginText
		if last := len(tree.Sub) - 1; ofHost {
			anchor = tree.Sub[last]
			next = tree.Sub[last-1]
			want = syntax.OpEndText
		}
		if anchor.Op == want && next.Op == syntax.OpLiteral && next.Flags&syntax.FoldCase == 0 {
			p.affix = string(next.Rune)
		}
	}
	return p, nil
}

// treeOf parses a valid expression.
func treeOf(expr string) *syntax.Regexp {
	tree, _ := syntax.Parse(expr, syntax.Perl)
	return tree
}

// withoutBlanks returns an expression that can be one word of a label.
func withoutBlanks(expr string) string {
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil || !strings.ContainsAny(expr, " \t\n") {
		return expr
	}
	return strings.ReplaceAll(tree.String(), " ", `\x20`)
}

// allows reports whether the pattern may match a path that begins with a text, or a host that ends with it.
func (p *pattern) allows(text string) bool {
	if p.ofHost {
		return strings.HasSuffix(text, p.affix) || strings.HasSuffix(p.affix, text)
	}
	return strings.HasPrefix(text, p.affix) || strings.HasPrefix(p.affix, text)
}

// excludes reports whether it is evident that no request matches both patterns.
func (p *pattern) excludes(o *pattern) bool { return p.ofHost == o.ofHost && !p.allows(o.affix) }

// possibleAt reports whether a request for a route's path may match.
func (p *pattern) possibleAt(r *spec.IngressRoute) bool {
	switch {
	case p.ofHost:
		return true
	case r.Exact:
		return p.re.MatchString(r.Path)
	}
	return p.allows(r.Path)
}

// parentDomain is the end of an expression for subdomains. People often leave its dots unescaped.
var parentDomain = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`((\\?\.[a-z0-9-]+)+)\$?$`)
})

// hosts returns the names or the wildcard that most matching hosts have. Routes for them get a certificate of that
// name, which a route for all names cannot have.
func (p *pattern) hosts() (hosts []string) {
	texts := expand(treeOf(p.expr))
	if texts == nil || strings.ContainsAny(strings.Join(texts, ""), anyText+anySegment) {
		texts = nil
		if found := parentDomain().FindStringSubmatch(p.expr); found != nil {
			texts = []string{"*" + strings.ReplaceAll(found[1], `\`, "")}
		}
	}
	for _, text := range texts {
		if r, err := spec.ParseIngressRoute(text); err == nil && r.Host == text && (isWildcard(text) || p.re.MatchString(text)) {
			hosts = append(hosts, text)
		}
	}
	return hosts
}

func isWildcard(host string) bool { return strings.HasPrefix(host, "*") }

// isOneName reports whether the host of a sample stands for no other names.
func isOneName(host string) bool { return host != "" && !isWildcard(host) }

// variable begins a pattern in a rule of Traefik 2, such as {sub:[a-z]+} or {id}. In an expression, {2} is a count.
var variable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(^|[^pPx])\{([a-zA-Z_]\w*[:}]|:)`)
})

// fromTemplate returns the expression for a host or path of Traefik 2, whose syntax is that of gorilla/mux. A variable
// without a pattern takes one label or segment.
func fromTemplate(template string, ofHost, whole bool) (string, error) {
	segment := "[^/]+"
	if ofHost {
		segment = "[^.]+"
	}
	var expr strings.Builder
	expr.WriteString("^")
	for template != "" {
		literal, rest, found := strings.Cut(template, "{")
		if ofHost {
			literal = strings.ToLower(literal)
		}
		expr.WriteString(regexp.QuoteMeta(literal))
		if !found {
			break
		}
		end := closingBrace(rest)
		if end < 0 {
			return "", errors.New("a brace is not closed")
		}
		switch _, inner, own := strings.Cut(rest[:end], ":"); {
		case !own:
			expr.WriteString(segment)
		case ofHost && inner != strings.ToLower(inner):
			expr.WriteString("(?i:" + inner + ")")
		default:
			expr.WriteString("(?:" + inner + ")")
		}
		template = rest[end+1:]
	}
	if whole {
		expr.WriteString("$")
	}
	return expr.String(), nil
}

// closingBrace returns the index of the brace that closes one before a text, or -1.
func closingBrace(text string) int {
	depth := 1
	for i, c := range text {
		switch c {
		case '{':
			depth++
		case '}':
			depth--
		}
		if depth == 0 {
			return i
		}
	}
	return -1
}

// regexpMatcher compiles HostRegexp and PathRegexp, and Path and PathPrefix with variables. If the rule cannot have the
// pattern, it returns nil and gives the rule its error.
func (r *rule) regexpMatcher(name, text string) matcher {
	p, err := r.readPattern(strings.ToLower(name), text)
	if err != nil {
		r.refuse(fmt.Errorf("matcher %s: %w", name, err))
		return nil
	}
	r.patterns = append(r.patterns, p.expr)
	if p.ofHost && r.syntax != "v2" && p.re.MatchString("") { // Traefik also tries the flattened CNAME, which is empty
		return func(string, string) verdict { return yes }
	}
	if p.ofHost {
		r.likely = append(r.likely, p.hosts()...)
	}
	return func(host, _ string) verdict { return r.scenario.verdict(p, host) }
}

func (r *rule) readPattern(name, text string) (*pattern, error) {
	ofHost := name == "hostregexp"
	var err error
	switch {
	case r.syntax == "v2" && name == "pathregexp":
		return nil, errors.New("the syntax of Traefik 2 lacks it")
	case r.syntax == "v2" && !ofHost && !strings.HasPrefix(text, "/"):
		return nil, errors.New("its path needs a leading slash")
	case r.syntax == "v2":
		text, err = fromTemplate(text, ofHost, name != "pathprefix")
	case name != "pathregexp" && variable().MatchString(text):
		return nil, errors.New("it has a variable of Traefik 2: if that is your version, add `rule_syntax v2` and `level 2` " +
			"to traefik_labels")
	}
	if err != nil {
		return nil, err
	}
	p, err := newPattern(text, ofHost)
	if err != nil {
		return nil, err
	}
	return p, r.notOptedIn
}
