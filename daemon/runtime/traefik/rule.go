package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/spec"
)

// verdict is whether a rule matches a request. The order makes && a minimum, and || a maximum.
type verdict int

const (
	no    verdict = iota
	maybe         // it depends on a matcher that nodenet lacks
	yes
)

func verdictOf(is bool) verdict {
	if is {
		return yes
	}
	return no
}

// A matcher judges a request. The empty host stands for all names that no rule has, and the empty path for any path.
type matcher func(host, path string) verdict

func undecided(string, string) verdict { return maybe }

// rule is a router's rule in the syntax of Traefik 2 or 3.
type rule struct {
	match        matcher
	hosts, paths []string // that it names
	err          error    // its first part that nodenet cannot honour; match then errs towards maybe

	patterns   []string  // its regular expressions
	likely     []string  // see pattern.hosts
	scenario   *scenario // decides the patterns
	syntax     string    // v2 or v3; empty: unknown, and patterns have that of v3
	rejected   bool      // Traefik rejects it in that syntax
	notOptedIn error     // refuses patterns
}

// These bound the work and the routes that the labels of an image can cause.
const (
	maxRule   = 8 << 10 // bytes
	maxPlaces = 256     // hosts times paths
)

// parseRule reads the rule of an HTTP router, or of a TCP router with hostMatcher HostSNI. Like Traefik, it reads a
// Go expression. Errors quote no argument of unknown matchers, which may be the value of a header.
func (t *translation) parseRule(o options, hostMatcher string) *rule {
	text := o["rule"]
	r := &rule{scenario: &t.scenario, syntax: cmp.Or(o["rulesyntax"], t.mapping.RuleSyntax),
		notOptedIn: t.needsLevel2("a regular expression")}
	if len(text) > maxRule {
		r.match = r.refuse(fmt.Errorf("its rule is longer than %d bytes", maxRule))
		return r
	}
	expr, err := parser.ParseExpr(text)
	if err != nil {
		return unreadableRule(text)
	}
	r.match = r.compile(expr, hostMatcher)
	r.hosts, r.paths = unique(r.hosts), unique(r.paths)
	if len(r.patterns) > 0 {
		r.match = t.scenario.lazily(r.match)
	}
	if match := r.match; max(len(r.hosts), 1)*len(r.paths) > maxPlaces {
		r.refuse(fmt.Errorf("its rule has more than %d combinations of hosts and paths", maxPlaces))
		r.paths, r.match = nil, func(host, _ string) verdict { return match(host, "") }
	}
	return r
}

func unique(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

var (
	errSyntax = errors.New("its rule has a syntax error: write e.g. Host(`example.com`) && PathPrefix(`/app`)")
	hostWord  = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[\w-]+(\.[\w-]+)+`) })
)

// unreadableRule returns a rule that may match any request for the names in a text.
func unreadableRule(text string) *rule {
	r := &rule{err: errSyntax}
	names := hostWord().FindAllString(strings.ToLower(text), -1)
	r.match = func(host, _ string) verdict { return min(maybe, verdictOf(slices.Contains(names, host))) }
	return r
}

func (r *rule) refuse(err error) matcher {
	r.err = cmp.Or(r.err, err)
	return undecided
}

func (r *rule) compile(expr ast.Expr, hostMatcher string) matcher {
	switch e := expr.(type) {
	case *ast.ParenExpr:
		return r.compile(e.X, hostMatcher)
	case *ast.UnaryExpr:
		if x := r.compile(e.X, hostMatcher); e.Op == token.NOT {
			return func(host, path string) verdict { return yes - x(host, path) }
		}
	case *ast.BinaryExpr:
		x, y := r.compile(e.X, hostMatcher), r.compile(e.Y, hostMatcher)
		switch e.Op {
		case token.LAND:
			return func(host, path string) verdict {
				if v := x(host, path); v != no {
					return min(v, y(host, path))
				}
				return no
			}
		case token.LOR:
			return anyOf(x, y)
		}
	case *ast.CallExpr:
		if name, ok := e.Fun.(*ast.Ident); ok && len(e.Args) > 0 {
			return r.call(name.Name, e.Args, hostMatcher)
		}
	}
	return r.refuse(errSyntax)
}

// call compiles a matcher. In Traefik 2 it may have several arguments, which are alternatives.
func (r *rule) call(name string, args []ast.Expr, hostMatcher string) matcher {
	r.rejected = r.rejected || r.syntax == "v3" && (len(args) > 1 || strings.EqualFold(name, "HostHeader"))
	var each []matcher
	for _, arg := range args {
		literal, ok := arg.(*ast.BasicLit)
		if !ok || literal.Kind != token.STRING {
			return r.refuse(errSyntax)
		}
		text, _ := strconv.Unquote(literal.Value) // the parser has checked it
		switch lower, http := strings.ToLower(name), hostMatcher == "Host"; {
		case strings.EqualFold(name, hostMatcher), http && lower == "hostheader":
			each = append(each, r.host(name, text))
		case http && lower == "hostregexp":
			each = append(each, r.hostPattern(name, text))
		case http && (lower == "pathregexp" || isTemplate(lower, text)):
			m := r.regexpMatcher(name, text)
			if m == nil {
				return undecided
			}
			each = append(each, m)
		case http && (lower == "path" || lower == "pathprefix"):
			each = append(each, r.path(name, text, lower == "path"))
		default:
			return r.refuse(fmt.Errorf("matcher %s is not supported", name))
		}
	}
	return anyOf(each...)
}

func isTemplate(matcherName, path string) bool {
	return (matcherName == "path" || matcherName == "pathprefix") && variable().MatchString(path)
}

func anyOf(each ...matcher) matcher {
	return func(host, path string) (v verdict) {
		for i := 0; i < len(each) && v != yes; i++ {
			v = max(v, each[i](host, path))
		}
		return v
	}
}

func (r *rule) host(matcherName, name string) matcher {
	route, err := spec.ParseIngressRoute(name)
	if err != nil || strings.ContainsAny(name, "*/") {
		r.refuse(fmt.Errorf("%s(%q) is not supported: it needs one host name", matcherName, name))
		suffix, wildcard := strings.CutPrefix(strings.ToLower(name), "*")
		return func(host, _ string) verdict {
			return min(maybe, verdictOf(wildcard && (host == "" || strings.HasSuffix(host, suffix))))
		}
	}
	r.hosts = append(r.hosts, route.Host)
	return func(host, _ string) verdict { return verdictOf(host == route.Host) }
}

var (
	everyHost = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(\^?\.[*+]\$?|\{\w+:\.[*+]\})$`)
	})
	// A variable in a pattern of Traefik 2, such as {sub:[a-z]+}.
	hostVariable = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\{[a-zA-Z_].*\}`) })
)

// hostPattern compiles HostRegexp. A pattern that is refused is still evaluated, so that it closes no route of an
// unrelated name.
func (r *rule) hostPattern(matcherName, pattern string) matcher {
	if everyHost().MatchString(pattern) {
		literal := r.syntax != "" && strings.HasPrefix(pattern, "{") != (r.syntax == "v2") // in the other syntax
		return func(string, string) verdict { return verdictOf(!literal) }
	}
	if m := r.regexpMatcher(matcherName, pattern); m != nil {
		return m
	}
	re, err := regexp.Compile("(?i)" + hostVariable().ReplaceAllString(pattern, ".*"))
	if err != nil {
		return undecided
	}
	return func(host, _ string) verdict { return min(maybe, verdictOf(!isOneName(host) || re.MatchString(host))) }
}

func (r *rule) path(matcherName, literal string, exact bool) matcher {
	if !isLiteralPath(literal) {
		return r.refuse(fmt.Errorf("%s(%q) is not supported: it needs a path without patterns", matcherName, literal))
	}
	r.paths = append(r.paths, literal)
	return func(host, path string) verdict {
		if path == "" {
			return maybe
		}
		if p := r.scenario.siblings[literal]; p != nil && !exact && (path == literal+marker || !strings.HasPrefix(path, literal)) {
			return r.scenario.verdict(p, host)
		}
		return verdictOf(path == literal || !exact && strings.HasPrefix(path, literal))
	}
}

// isLiteralPath reports whether a route can have a path, and would take it as Traefik does.
func isLiteralPath(path string) bool {
	r, err := spec.ParseIngressRoute(path + "$")
	return err == nil && r.Host == "" && r.Path == path && r.PathTypo() == nil && !strings.Contains(path, marker)
}
