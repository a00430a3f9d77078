package ingress

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// route is one of an Ingress.
type route struct {
	*spec.IngressRoute
	fallback         bool // it is the default backend of a host, and gives way to any other
	guard            bool // it closes a path that cannot be expressed, and takes precedence
	challenge        bool // see isChallenge
	wantsPassThrough bool // its annotations do, even if its host and path allow none

	// Of a closed route:
	intended *spec.IngressRoute // the route without its closures; nil: it is invalid
	closures []closure
}

// translation makes the routes of one Ingress.
type translation struct {
	*kubeapi.Ingress
	settings *settings
	services map[string]*kubeapi.Service
	// certificate returns the Certificate for a Secret of the namespace; empty: it has none.
	certificate func(secret string) string
	found       *mirror.Problems
	list        []route // the result of routes
}

func (t *translation) routes() (list []route) {
	t.found.AddAll(t.settings.found)
	if t.settings.canary {
		return nil
	}
	var hosts []string
	for _, rule := range t.Spec.Rules {
		hosts = append(hosts, rule.Host)
		for _, p := range rule.HTTP.Paths {
			list = append(list, t.route(rule.Host, p, true)...)
		}
	}
	if t.Spec.DefaultBackend == nil {
		return t.withPassThrough(list)
	}
	if len(hosts) == 0 {
		hosts = []string{""}
	}
	for _, host := range slices.Compact(mirror.Sorted(hosts)) {
		for _, r := range t.route(host, kubeapi.IngressPath{Path: "/", Backend: *t.Spec.DefaultBackend}, false) {
			r.fallback = len(t.Spec.Rules) > 0
			list = append(list, r)
		}
	}
	return t.withPassThrough(list)
}

// settingsFor returns the settings of one path, and whether it is a challenge.
func (t *translation) settingsFor(p kubeapi.IngressPath) (_ *settings, challenge bool) {
	s := t.settings
	if s.awaitsConsent || p.Backend.Service == nil {
		return s, false
	}
	challenge = isChallenge(p)
	if challenge {
		s = s.forChallenge()
	} else if svc := t.services[t.Namespace+"/"+p.Backend.Service.Name]; svc != nil {
		s = s.forBackend(svc, p.Backend.Service)
	}
	t.found.AddAll(s.found)
	return s, challenge
}

// route returns the route of a path, or none. annotated is false for the default backend, which gets unchanged paths.
func (t *translation) route(host string, p kubeapi.IngressPath, annotated bool) []route {
	r := &spec.IngressRoute{Host: host, Path: cmp.Or(p.Path, "/"), Source: spec.FromKubernetes}
	s, challenge := t.settingsFor(p)
	annotated = annotated && !challenge
	target := t.Annotations[annotationRewrite]
	isPattern := annotated && (target != "" || t.Annotations[annotationRegexp] == "true")
	switch {
	case p.PathType == "Exact":
		r.Exact = true
	case isPattern && strings.ContainsAny(r.Path, regexpMarks):
		r.MatchPath = []spec.Match{{Regexp: "(?i)^(?:" + r.Path + ")"}}
		r.Name = patternName(r.Path)
		r.Path = literalParent(r.Path)
	case r.Path != "/":
		r.Path = strings.TrimSuffix(r.Path, "/")
	}
	if annotated && target != "" && target != p.Path {
		pattern := regexp.QuoteMeta(r.Path)
		if r.Conditional() {
			pattern = p.Path
		}
		// As in nginx, the target replaces the whole path.
		r.Rewrites = []spec.RewriteRule{{Regexp: "(?i)^(?:" + pattern + ").*", To: nginxGroup().ReplaceAllString(target, "$${$1}")}}
	}
	r.Private = s.private
	r.Clients = s.clientPrefixes()
	if s.passThrough && !s.closed && host != "" && r.Path == "/" && !r.Exact && !r.Conditional() {
		r.PassThrough = true
		r.Rewrites = nil
	} else {
		t.setTLS(r)
		r.AllowHTTP = challenge || r.AllowHTTP && !s.httpsOnly
		r.BackendTLS = s.backendTLS
		r.BackendInsecure = r.BackendTLS // as in ingress-nginx: pods rarely have certificates of a public CA
		r.CORS = s.cors
	}
	err := t.setBackend(r, p.Backend)
	if err == nil && annotated && (strings.Contains(nginxGroup().ReplaceAllString(target, ""), "$") || strings.Contains(target, "?") ||
		target != "" && target[0] != '/' && target[0] != '$') {
		err = fmt.Errorf("rewrite-target %s is no path with $1 to $9", word.Shown(target))
	}
	if err == nil {
		err = state.CheckMirrored(r.Key(), r)
	}
	if err != nil {
		t.found.Add(mirror.Refused, fmt.Sprintf("has no route for %s: %v", word.Shown(host+p.Path), err), "")
	}
	switch {
	case s.closed, err != nil && (r.Private || r.Protected()): // or a broader route would get its requests
		list := closedRoute(r)
		if err == nil && len(list) > 0 {
			list[0].intended = r
			list[0].closures = s.closures
			list[0].wantsPassThrough = s.passThrough
		}
		return list
	case err != nil:
		return nil
	}
	return []route{{IngressRoute: r, challenge: challenge, wantsPassThrough: s.passThrough}}
}

// closedRoute returns a route that refuses the requests of another. If its path is invalid, it refuses more.
func closedRoute(r *spec.IngressRoute) []route {
	closed := state.ClosedRoute(r)
	closed.Certificate = r.Certificate
	guard := false
	for state.CheckMirrored(closed.Key(), closed) != nil {
		if closed.Path == "/" && !closed.Conditional() {
			return nil // no request has its host name
		}
		wider := spec.IngressRoute{Host: r.Host, Path: closed.Path, Source: r.Source}
		if !closed.Conditional() {
			wider.Path = path.Dir(path.Clean("/" + closed.Path))
		}
		closed = state.ClosedRoute(&wider)
		guard = true
	}
	if r.Private { // so that `ingress add` does not replace it with a public route by mistake
		closed.Private = true
		closed.Public = false
	}
	return []route{{IngressRoute: closed, guard: guard}}
}

func (x route) isClosed() bool { return x.Service == state.ClosedService }

// regexpMarks are the characters that make a path a regular expression. A dot alone is meant as a dot.
const regexpMarks = `\+*?()|[]{}^$`

var nginxGroup = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\$\{?([0-9])\}?`) })

// literalParent returns the directory in which all matches of a pattern lie.
func literalParent(pattern string) string {
	literal := pattern[:strings.IndexAny(pattern, regexpMarks+".")]
	rest := pattern[len(literal):]
	switch {
	case hasOuterAlternative(pattern):
		return "/"
	case strings.HasPrefix(rest, "(/|$)") && !strings.ContainsAny(rest[5:min(len(rest), 6)], "?*{"):
		literal += "/"
	case strings.ContainsAny(rest[:1], "?*{") && literal != "": // the last character is optional
		literal = literal[:len(literal)-1]
	}
	return path.Dir(path.Clean("/" + literal + "x"))
}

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

// patternName names a route with a pattern. The ingress tries them by name, and nginx tries the longest first.
func patternName(pattern string) string {
	sum := sha256.Sum256([]byte(pattern))
	return fmt.Sprintf("p%04d-%x", max(0, 9999-len(pattern)), sum[:4])
}

func (t *translation) setBackend(r *spec.IngressRoute, b kubeapi.IngressBackend) error {
	if b.Service == nil {
		return errors.New("its backend is no Service")
	}
	r.Service = b.Service.Name + "." + t.Namespace
	r.Port = uint16(b.Service.Port.Number)
	r.PortName = b.Service.Port.Name
	return nil
}

// setTLS gives a route its certificate. As with ingress-nginx, a host with TLS redirects plain HTTP.
func (t *translation) setTLS(r *spec.IngressRoute) {
	hasTLS := false
	for _, tls := range t.Spec.TLS {
		covers := func(name string) bool { return state.CertificateCovers(name, r.Host) }
		if len(tls.Hosts) > 0 && !slices.ContainsFunc(tls.Hosts, covers) {
			continue
		}
		hasTLS = true
		if tls.SecretName != "" && (r.Certificate == "" || slices.Contains(tls.Hosts, r.Host)) {
			r.Certificate = t.certificate(tls.SecretName)
		}
	}
	forced := t.Annotations[annotationForceTLS] == "true" || t.Annotations[annotationAllowHTTP] == "false"
	r.AllowHTTP = !forced && (!hasTLS || t.Annotations[annotationRedirect] == "false")
}
