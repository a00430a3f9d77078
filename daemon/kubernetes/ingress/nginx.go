package ingress

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// ingress-nginx merges the Ingresses of a host name into one server block, so each affects the others. The rules are
// those of its internal/ingress/controller: controller.go, location.go and template/template.go.

// site is what the Ingresses of a host name have in common. The zero value is that of an Ingress alone. Each class had
// a controller of its own.
type site struct {
	oldest    map[string]*kubeapi.Ingress // by class
	hasRegexp map[string]bool             // by class: all its paths are regular expressions
	closedBy  map[string]string           // by class: the annotation that protects the whole server block
	owners    map[location]*kubeapi.Ingress
	texts     map[int][]string // the paths by their length, also with a slash added
	byLength  bool             // the longest text that matches wins
}

// location is a path of a class. nginx keeps the oldest of equal ones.
type location struct {
	class, path string
	exact       bool
}

func locationOf(p kubeapi.IngressPath, s *settings) location {
	return location{s.class, pathOf(p), p.PathType == typeExact}
}

// sitesOf returns the sites by host name. The oldest Ingress comes first.
func sitesOf(outcomes []*outcome) map[string]site {
	sites := map[string]site{}
	for _, o := range outcomes {
		if o.settings.canary {
			continue
		}
		for _, rule := range o.Spec.Rules {
			s, known := sites[rule.Host]
			if !known {
				s = site{oldest: map[string]*kubeapi.Ingress{}, hasRegexp: map[string]bool{}, closedBy: map[string]string{},
					owners: map[location]*kubeapi.Ingress{}, texts: map[int][]string{}}
			}
			s.add(o, rule.HTTP.Paths)
			sites[rule.Host] = s
		}
	}
	return sites
}

func (s *site) add(o *outcome, paths []kubeapi.IngressPath) {
	class := o.settings.class
	if s.oldest[class] == nil {
		s.oldest[class] = o.Ingress
	}
	i := slices.IndexFunc(o.settings.closures, closure.isForServer)
	if i >= 0 && s.closedBy[class] == "" && o.settings.dialect != ofTraefik {
		s.closedBy[class] = o.settings.closures[i].key + " of the Ingress " + o.Key()
	}
	for _, p := range paths {
		if s.owners[locationOf(p, o.settings)] != nil {
			continue
		}
		s.owners[locationOf(p, o.settings)] = o.Ingress
		if o.settings.isRegexp(p) {
			s.hasRegexp[class] = true
			s.byLength = s.byLength || o.settings.dialect != native
		}
		for _, text := range []string{pathOf(p), pathOf(p) + "/"} {
			if !slices.Contains(s.texts[len(text)], text) {
				s.texts[len(text)] = append(s.texts[len(text)], text)
			}
		}
	}
}

// isForServer reports whether nginx applies a protection to the server block, and not to a location.
func (c closure) isForServer() bool {
	_, name, _ := strings.Cut(c.key, "/")
	return strings.HasPrefix(name, "auth-tls-") || strings.HasPrefix(name, "server-snippet")
}

// placeOf returns how many texts of the same length nginx tries before one. It sorts them backwards.
func (s site) placeOf(text string) (place int) {
	for _, other := range s.texts[len(text)] {
		if other > text {
			place++
		}
	}
	return place
}

// nginxMatches returns the locations of a path on a site with regular expressions. Even an exact path is a prefix
// there. One that has no such annotation itself gets a second location, with a slash at its end.
func (s site) nginxMatches(ing *kubeapi.Ingress, p kubeapi.IngressPath, set *settings) []match {
	plain := match{byNginxRegexp, p.Path}
	slashed := match{byNginxRegexp, p.Path + "/"}
	switch {
	case set.isRegexp(p), p.PathType == typeExact, strings.HasSuffix(p.Path, "/"), s.owners[locationOf(p, set)] != ing:
		return []match{plain}
	case s.owners[location{class: set.class, path: p.Path, exact: true}] != nil:
		return []match{slashed}
	case s.hasRivalBetween(plain.text, slashed.text):
		return []match{plain, slashed}
	}
	return []match{plain}
}

// hasRivalBetween reports whether another location may come between the two of a path, and match the same requests.
func (s site) hasRivalBetween(plain, slashed string) bool {
	return slices.ContainsFunc(slices.Concat(s.texts[len(plain)], s.texts[len(slashed)]), func(other string) bool {
		mayOverlap := strings.ContainsAny(plain+other, regexpMarks+".") || strings.EqualFold(other[:len(plain)], plain)
		return mayOverlap && other != plain && other != slashed
	})
}

const textLeaves = "leaves "

// keepProtections takes from an open regular expression the paths that a narrower route restricts. nginx prefers the
// longer text, so /api(/|$)(.*) would get the requests for /api/admin.
func keepProtections(outcomes []*outcome) {
	claims := claimsOf(outcomes)
	for _, o := range outcomes {
		for i := range o.routes {
			c := hostClaim{&o.routes[i], o}
			if c.match.kind != byNginxRegexp {
				continue
			}
			for _, other := range claims[c.Host] {
				if !c.isClosed() && c.hides(other.route) {
					c.leaveTo(other)
				}
			}
		}
	}
}

// hides reports whether a regular expression comes before a narrower route that admits fewer clients.
func (x *route) hides(other *route) bool {
	if other.Host != x.Host || !other.Conditional() || other.Path != x.Path || other.Name <= x.Name {
		return false
	}
	own, narrower := strings.ToLower(x.match.literal()), strings.ToLower(other.match.literal())
	isOpen := !x.Private && !x.Protected()
	return narrower != own && strings.HasPrefix(narrower, own) && (other.isClosed() || isOpen && other.keepsOutMore(x))
}

func (c hostClaim) leaveTo(other hostClaim) {
	c.of.found.Add(mirror.Notice, fmt.Sprintf("%s%s to the Ingress %s, which restricts it, although ingress-nginx "+
		"preferred the longer %s", textLeaves, word.Shown(c.Host+other.match.text), other.of.Key(), word.Shown(c.match.text)),
		"make the restricted path the longer one, or remove it")
	c.MatchPath = append(c.MatchPath, spec.Match{Regexp: other.MatchPath[0].Regexp, Not: true})
	if state.CheckMirrored(c.Key(), c.IngressRoute) != nil { // too many conditions
		c.MatchPath = c.MatchPath[:1]
		c.close()
	}
}

// endServerBlocks closes the paths that no Ingress of a host name has. nginx responds with 404, and nodenet's ingress
// would go on to the routes of a wildcard, or to those for all hosts.
func (r *routing) endServerBlocks() {
	for host, user := range r.users {
		hasBroader := slices.ContainsFunc(hostsOver(host)[1:], func(name string) bool { return r.users[name].ing != nil })
		if _, hasRoot := r.routes[host]; hasBroader && !hasRoot && dialectOf(r.ClassOf(user.ing)) == ofNginx {
			root := &spec.IngressRoute{Host: host, Path: "/", Source: spec.FromKubernetes}
			r.routes[host] = route{IngressRoute: state.ClosedRoute(root)}
		}
	}
}
