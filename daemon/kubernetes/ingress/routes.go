package ingress

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// route is one of an Ingress.
type route struct {
	*spec.IngressRoute
	match            match
	priority         int  // in Traefik
	wantsTLS         bool // it has a tls entry, or redirects HTTP
	namesSecret      bool // in that entry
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
	sites    map[string]site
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
			list = append(list, t.routesOf(rule.Host, p)...)
		}
	}
	if t.Spec.DefaultBackend == nil {
		return t.withPassThrough(list)
	}
	if len(hosts) == 0 {
		hosts = []string{""}
	}
	for _, host := range slices.Compact(mirror.Sorted(hosts)) {
		list = append(list, t.defaultRoute(host)...)
	}
	return t.withPassThrough(list)
}

// settingsFor returns the settings of one path, and whether it is a challenge.
func (t *translation) settingsFor(host string, p kubeapi.IngressPath) (_ *settings, challenge bool) {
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
	if by := t.sites[host].closedBy[s.class]; by != "" && !challenge && !s.closed {
		t.found.Add(mirror.Refused, "is closed for "+cmp.Or(host, "all hosts")+", because nginx applies the annotation "+by+
			" to the whole host", "give it a host name of its own, or "+orOldController)
		s = new(*s)
		s.closed = true
	}
	return s, challenge
}

// routesOf returns the routes of a path.
func (t *translation) routesOf(host string, p kubeapi.IngressPath) (list []route) {
	s, challenge := t.settingsFor(host, p)
	if challenge {
		return t.route(route{match: apiMatch(p), challenge: true}, host, p, s)
	}
	for _, m := range t.matchesOf(host, p, s) {
		list = append(list, t.route(route{match: m, priority: s.priorityOf(host, p)}, host, p, s)...)
	}
	return list
}

// defaultRoute returns the route of the default backend for a host name, or none.
func (t *translation) defaultRoute(host string) []route {
	oldest := t.sites[host].oldest[t.settings.class]
	hasRules := len(t.Spec.Rules) > 0
	if hasRules && t.settings.dialect == ofTraefik || t.settings.dialect == ofNginx && hasRules && oldest != t.Ingress {
		t.found.Add(mirror.Notice, "has a defaultBackend without effect, as with its old controller",
			"add a rule for the path /, or remove it")
		return nil
	}
	p := kubeapi.IngressPath{Path: "/", Backend: *t.Spec.DefaultBackend}
	s, _ := t.settingsFor(host, p)
	unchanged := *s
	unchanged.rewrite = ""
	return t.route(route{match: apiMatch(p), fallback: hasRules, priority: priorityOfDefault}, host, p, &unchanged)
}

// route completes a route. It returns none, or a closed one, if the path cannot be served.
func (t *translation) route(x route, host string, p kubeapi.IngressPath, s *settings) []route {
	r := &spec.IngressRoute{Host: host, Source: spec.FromKubernetes, Private: s.private, Clients: s.clientPrefixes()}
	x.IngressRoute = r
	x.wantsPassThrough = s.passThrough
	site := t.sites[host]
	site.byLength = site.byLength && !x.challenge
	x.match.applyTo(r, site)
	if s.passThrough && !s.closed && host != "" && x.match.isRoot() {
		r.PassThrough = true
	} else {
		t.setTLS(&x, s)
		r.BackendTLS = s.backendTLS
		r.BackendInsecure = r.BackendTLS // as in ingress-nginx: pods rarely have certificates of a public CA
		r.CORS = s.cors
		if s.rewrite != "" && s.rewrite != pathOf(p) {
			r.Rewrites = x.match.rewriteTo(s.rewrite)
		}
	}
	isTemplate := x.match.kind == byCharacters && x.match.text != pathOf(p)
	err := t.setBackend(r, p.Backend)
	switch {
	case err != nil:
	case isTemplate:
		err = errors.New("nodenet does not read the variables of Traefik 2")
	case s.rewrite != "" && !isRewriteTarget(s.rewrite):
		err = fmt.Errorf("rewrite-target %s is no path with $1 to $9", word.Shown(s.rewrite))
	default:
		err = state.CheckMirrored(r.Key(), r)
	}
	if err == nil {
		if s.closed {
			x.close()
			x.intended = r
			x.closures = s.closures
		}
		return []route{x}
	}
	t.found.Add(mirror.Refused, fmt.Sprintf("has no route for %s: %v", word.Shown(host+p.Path), err), "")
	// Without a closed route, a broader one would get the requests. Only a protection may close further paths.
	if !x.close() || (x.guard || isTemplate) && !s.restricts() {
		return nil
	}
	x.guard = x.guard || isTemplate
	return []route{x}
}

// close makes a route refuse its requests. If its path is invalid, it refuses more. It is false if no request has its
// host name.
func (x *route) close() bool {
	was := x.IngressRoute
	closed := state.ClosedRoute(was)
	closed.StringPrefix = was.StringPrefix
	closed.Certificate = was.Certificate
	if closed.Conditional() && spec.CheckRegexp(closed.MatchPath[0].Regexp) != nil {
		closed.MatchPath = []spec.Match{{Regexp: "(?i)^" + regexp.QuoteMeta(strings.TrimSuffix(x.match.literal(), "/"))}}
		x.guard = true
	}
	for state.CheckMirrored(closed.Key(), closed) != nil {
		if closed.Path == "/" && !closed.Conditional() {
			return false
		}
		wider := spec.IngressRoute{Host: was.Host, Path: closed.Path, Source: was.Source}
		if !closed.Conditional() {
			wider.Path = path.Dir(path.Clean("/" + closed.Path))
		}
		closed = state.ClosedRoute(&wider)
		x.guard = true
	}
	if was.Private { // so that `ingress add` does not replace it with a public route by mistake
		closed.Private = true
		closed.Public = false
	}
	x.IngressRoute = closed
	return true
}

func (x *route) isClosed() bool { return x.Service == state.ClosedService }

// keepsOutMore reports whether a route may refuse a client of another one.
func (x *route) keepsOutMore(other *route) bool {
	hasOtherClients := len(x.Clients) > 0 && !slices.Equal(x.Clients, other.Clients) // so has a closed one
	return hasOtherClients || x.Private && !other.Private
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
func (t *translation) setTLS(x *route, s *settings) {
	hasTLS := false
	for _, tls := range t.Spec.TLS {
		covers := func(name string) bool { return state.CertificateCovers(name, x.Host) }
		if len(tls.Hosts) > 0 && !slices.ContainsFunc(tls.Hosts, covers) {
			continue
		}
		hasTLS = true
		if tls.SecretName != "" && (x.Certificate == "" || slices.Contains(tls.Hosts, x.Host)) {
			x.Certificate = t.certificate(tls.SecretName)
			x.namesSecret = true
		}
	}
	x.wantsTLS = hasTLS || s.httpsOnly
	x.AllowHTTP = x.challenge || !s.httpsOnly && (!hasTLS || s.allowsHTTP)
}
