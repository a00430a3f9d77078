package ingress

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strings"
	"sync"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec"
)

// pathRules are the settings that decide which requests the paths of an Ingress get.
type pathRules struct {
	class   string
	dialect dialect

	rewrite   string // nginx's target
	useRegexp bool

	priority    int      // Traefik's; 0: the length of its rule
	matcher     string   // Traefik's, for ImplementationSpecific
	entryPoints []string // none: all
}

// isRegexp reports whether a path turns all paths of its host into regular expressions, in ingress-nginx.
func (r *pathRules) isRegexp(p kubeapi.IngressPath) bool {
	return r.useRegexp || r.rewrite != "" && r.rewrite != pathOf(p)
}

const (
	typeExact    = "Exact"
	typeSpecific = "ImplementationSpecific"
)

func pathOf(p kubeapi.IngressPath) string { return cmp.Or(p.Path, "/") }

// match is a set of request paths.
type match struct {
	kind matchKind
	text string
}

type matchKind int

const (
	bySegments      matchKind = iota // /app has /app/x, but not /apple
	byCharacters                     // /app has /apple too
	exactly                          // /app alone
	byNginxRegexp                    // at the start, and without regard to case
	byTraefikRegexp                  // anywhere
)

// matchesOf returns what the old controller made of a path.
func (t *translation) matchesOf(host string, p kubeapi.IngressPath, s *settings) []match {
	text := pathOf(p)
	site := t.sites[host]
	isRegexp := s.isRegexp(p) || site.hasRegexp[s.class]
	switch {
	case s.dialect == ofTraefik:
		return []match{traefikMatch(p, s)}
	case text == "/":
		hasPrefix := site.owners[location{class: s.class, path: "/"}] != nil
		if p.PathType == typeExact && hasPrefix && isRegexp && s.dialect != native && !s.restricts() {
			t.found.Add(mirror.Notice, "has the exact path / without effect, as in ingress-nginx on a host with regular expressions",
				"write /$ with use-regex")
			return nil
		}
		return []match{apiMatch(p)}
	case isRegexp && s.dialect != native:
		return site.nginxMatches(t.Ingress, p, s)
	case isRegexp && p.PathType != typeExact && strings.ContainsAny(text, regexpMarks):
		return []match{{byNginxRegexp, text}}
	}
	// Controllers disagree on whether /wp-login has /wp-login.php. ingress-nginx reads ImplementationSpecific as Prefix
	// (SetDefaultNGINXPathType), and Traefik reads both by characters. A protection gets the wider reading.
	isAmbiguous := isRegexp || p.PathType == typeSpecific || s.ofTraefik && p.PathType != typeExact
	if s.restricts() && isAmbiguous && !strings.HasSuffix(text, "/") {
		return []match{{byCharacters, text}}
	}
	return []match{apiMatch(p)}
}

// apiMatch returns what the API of Kubernetes defines.
func apiMatch(p kubeapi.IngressPath) match {
	if p.PathType == typeExact {
		return match{exactly, pathOf(p)}
	}
	return match{bySegments, pathOf(p)}
}

func (m match) isRoot() bool { return m.text == "/" && m.kind != exactly }

// regexp returns a condition for the same paths.
func (m match) regexp() string {
	switch m.kind {
	case bySegments:
		return "^" + regexp.QuoteMeta(strings.TrimSuffix(m.text, "/")) + "(?:/|$)"
	case byCharacters:
		return "^" + regexp.QuoteMeta(m.text)
	case exactly:
		return "^" + regexp.QuoteMeta(m.text) + "$"
	case byTraefikRegexp:
		return m.text
	default:
		if hasOuterAlternative(m.text) { // nginx anchors only the first one
			return "(?i)^" + m.text
		}
		return "(?i)^(?:" + m.text + ")"
	}
}

// literal returns the text with which all paths begin.
func (m match) literal() string {
	end := strings.IndexAny(m.text, regexpMarks+".")
	switch {
	case m.kind == byTraefikRegexp, m.kind == byNginxRegexp && hasOuterAlternative(m.text):
		return "/"
	case m.kind != byNginxRegexp || end < 0:
		return m.text
	}
	literal, rest := m.text[:end], m.text[end:]
	switch {
	case strings.HasPrefix(rest, "(/|$)") && !strings.ContainsAny(rest[5:min(len(rest), 6)], "?*{"):
		return literal + "/"
	case strings.ContainsAny(rest[:1], "?*{") && literal != "": // the last character is optional
		return literal[:len(literal)-1]
	}
	return literal
}

// directory returns the one in which all paths lie.
func (m match) directory() string { return path.Dir(path.Clean("/" + m.literal() + "x")) }

// applyTo makes a route take the paths. The ingress tries the longest Path first, and equal ones by their names. So on
// a site where the longest regular expression wins, all routes have the same Path.
func (m match) applyTo(r *spec.IngressRoute, site site) {
	isRegexp := m.kind == byNginxRegexp || m.kind == byTraefikRegexp
	switch {
	case m.isRoot():
		r.Path = "/"
	case m.kind == exactly:
		r.Path = m.text
		r.Exact = true
	case site.byLength:
		m.setCondition(r, "/", site.placeOf(m.text))
	case isRegexp, m.kind == byCharacters && strings.HasSuffix(m.text, "/"):
		m.setCondition(r, m.directory(), 0)
	default:
		r.Path = strings.TrimSuffix(m.text, "/")
		r.StringPrefix = m.kind == byCharacters
	}
}

// setCondition names a route so that the longest text comes first. place orders those of one length.
func (m match) setCondition(r *spec.IngressRoute, below string, place int) {
	sum := sha256.Sum256([]byte(m.text))
	r.Path = below
	r.MatchPath = []spec.Match{{Regexp: m.regexp()}}
	r.Name = fmt.Sprintf("p%04d-%x", max(0, 9999-len(m.text)), sum[:4])
	if place > 0 { // z sorts after each hash
		r.Name = fmt.Sprintf("p%04d-z%03d-%x", max(0, 9999-len(m.text)), place, sum[:4])
	}
}

// rewriteTo returns the rule for nginx's rewrite-target, which replaces the whole path.
func (m match) rewriteTo(target string) []spec.RewriteRule {
	pattern := "(?i)^(?:" + m.text + ").*"
	switch {
	case m.kind != byNginxRegexp:
		pattern = "(?i)^(?:" + regexp.QuoteMeta(cmp.Or(strings.TrimSuffix(m.text, "/"), "/")) + ").*"
	case hasOuterAlternative(m.text):
		pattern = "(?i)^.*?(?:" + m.text + ").*"
	}
	return []spec.RewriteRule{{Regexp: pattern, To: nginxGroup().ReplaceAllString(target, "$${$1}")}}
}

// isRewriteTarget reports whether a target is a path whose only variables are groups.
func isRewriteTarget(target string) bool {
	hasVariable := strings.Contains(nginxGroup().ReplaceAllString(target, ""), "$")
	return !hasVariable && !strings.Contains(target, "?") && strings.ContainsAny(target[:1], "/$")
}

// regexpMarks are the characters that show a path to be a regular expression. A dot alone does not.
const regexpMarks = `\+*?()|[]{}^$`

var nginxGroup = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\$\{?([0-9])\}?`) })

// hasOuterAlternative reports whether a pattern has a | outside of all parentheses.
func hasOuterAlternative(pattern string) bool {
	depth := 0
	for _, c := range pattern {
		switch {
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == '|' && depth <= 0:
			return true
		}
	}
	return false
}
