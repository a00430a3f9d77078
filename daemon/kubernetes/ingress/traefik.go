package ingress

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec/word"
)

// Traefik makes a router of each path, and tries them by priority, whatever their hosts are. The rules are those of
// its pkg/provider/kubernetes/ingress, without strictPrefixMatching.

const (
	matcherPrefix = "PathPrefix"
	matcherExact  = "Path"
	matcherRegexp = "PathRegexp"
)

func routerPriority(s *settings, key, value string) {
	priority, err := strconv.Atoi(value)
	if err != nil || s.dialect != ofTraefik {
		noEffect(s, key, value)
		return
	}
	s.priority = priority
}

func pathMatcher(s *settings, key, value string) {
	s.matcher = value
	closes("its path matcher", "use pathType instead, or "+orOldController, matcherPrefix)(s, key, value)
}

func (r *pathRules) matcherOf(p kubeapi.IngressPath) string {
	switch {
	case p.PathType == typeExact:
		return matcherExact
	case p.PathType == typeSpecific && r.matcher != "":
		return r.matcher
	}
	return matcherPrefix
}

func traefikMatch(p kubeapi.IngressPath, s *settings) match {
	switch s.matcherOf(p) {
	case matcherRegexp:
		return match{byTraefikRegexp, pathOf(p)}
	case matcherExact:
		if !isTemplate(p) {
			return match{exactly, pathOf(p)}
		}
	}
	literal, _, _ := strings.Cut(pathOf(p), "{")
	return match{byCharacters, literal}
}

// isTemplate reports whether a path has a variable of Traefik 2, as /{id:[0-9]+} has.
func isTemplate(p kubeapi.IngressPath) bool { return strings.Contains(p.Path, "{") }

// priorityOfDefault is that of a default backend.
const priorityOfDefault = math.MinInt32

// priorityOf returns that of a path's router. Without an annotation it is the length of its rule, so the prefix / comes
// before the exact path /admin.
func (r *pathRules) priorityOf(host string, p kubeapi.IngressPath) int {
	if r.priority != 0 {
		return r.priority
	}
	var rule []string
	if host != "" {
		rule = append(rule, "Host(`"+host+"`)")
	}
	if p.Path != "" {
		rule = append(rule, r.matcherOf(p)+"(`"+p.Path+"`)")
	}
	return len(strings.Join(rule, " && "))
}

// applyPriorities finds the requests that nodenet gives to the narrowest route, and Traefik gave to another. It closes
// those that the other restricts, and names the rest.
func applyPriorities(outcomes []*outcome) {
	routers := map[string][]hostClaim{} // by host name, as they are before any is closed
	for _, o := range outcomes {
		for _, x := range o.routes {
			if o.settings.dialect == ofTraefik && !x.challenge {
				routers[x.Host] = append(routers[x.Host], hostClaim{&x, o})
			}
		}
	}
	for _, o := range outcomes {
		var guards []route
		for i := range o.routes {
			c := hostClaim{&o.routes[i], o}
			if o.settings.dialect != ofTraefik || c.challenge {
				continue
			}
			for _, host := range hostsOver(c.Host) {
				for _, rival := range routers[host] {
					if rival.outranks(c) {
						guards = append(guards, c.giveWay(rival, routers[c.Host])...)
					}
				}
			}
		}
		o.routes = append(o.routes, guards...)
	}
}

// hostsOver returns the host names of the routes that may get the requests for one: itself, its wildcard, and none.
func hostsOver(host string) []string {
	if _, parent, ok := strings.Cut(host, "."); ok {
		return slices.Compact([]string{host, "*." + parent, ""})
	}
	return slices.Compact([]string{host, ""})
}

// outranks reports whether Traefik may have preferred a router to another one. Between equal priorities, its choice is
// not defined.
func (c hostClaim) outranks(other hostClaim) bool {
	own, theirs := c.of.settings, other.of.settings
	return own.class == theirs.class && c.priority >= other.priority && slices.ContainsFunc(theirs.mainEntryPoints(), own.isOn)
}

// isOn reports whether the routers of an Ingress are on an entry point.
func (s *settings) isOn(entryPoint string) bool {
	return len(s.entryPoints) == 0 || slices.Contains(s.entryPoints, entryPoint)
}

// mainEntryPoints returns the public ones of an Ingress or, without any, all its own.
func (s *settings) mainEntryPoints() []string {
	public := slices.DeleteFunc(slices.Clone(s.publicEntryPoints), func(name string) bool { return !s.isOn(name) })
	if len(public) == 0 {
		return s.entryPoints
	}
	return public
}

// leavesEntryPointTo reports whether clients could avoid the routers of an Ingress, and reach those of another. That
// for HTTP does not count beside others, because it often redirects.
func (s *settings) leavesEntryPointTo(other *settings) bool {
	names := other.mainEntryPoints()
	return slices.ContainsFunc(names, func(name string) bool { return !s.isOn(name) && (name != entryPointHTTP || len(names) == 1) })
}

// contains reports whether a match of Traefik has all paths of another. A regular expression may have any.
func (m match) contains(other match) bool {
	if m.kind == exactly {
		return m == other
	}
	return m.kind == byTraefikRegexp || strings.HasPrefix(other.text, m.text)
}

// giveWay handles a rival that outranks a route. It returns a route that closes the rival's paths on the route's host
// name, if the route keeps other paths. all are the claims of that host name.
func (c hostClaim) giveWay(rival hostClaim, all []hostClaim) []route {
	isWhole := rival.match.contains(c.match)
	isPart := rival.Host != c.Host && c.match.contains(rival.match)
	isOlderTwin := rival.Key() == c.Key() && mirror.ByAge(&rival.of.Meta, &c.of.Meta) <= 0
	isFirstHereToo := isOlderTwin || rival.Host == c.Host && rival.Conditional() && c.match.isRoot()
	if c.isClosed() || isFirstHereToo || !isWhole && !isPart {
		return nil
	}
	paths := word.Shown(c.Host + c.match.text)
	if !isWhole {
		paths = word.Shown(c.Host + rival.match.text)
	}
	because := fmt.Sprintf("%s, where Traefik preferred %s of the Ingress %s", paths, word.Shown(rival.Host+rival.match.text),
		rival.of.Key())
	const fix = "if this Ingress is to come first, give it a higher " + traefik + "router.priority; otherwise remove the path"
	if !rival.keepsOutMore(c.route) || rival.of.settings.leavesEntryPointTo(c.of.settings) {
		if rival.To() != c.To() || c.keepsOutMore(rival.route) {
			c.of.found.Add(mirror.Notice, "serves "+because, fix)
		}
		return nil
	}
	c.of.found.Add(mirror.Refused, "is closed for "+because+", which restricts it", fix)
	if isWhole {
		c.close()
		return nil
	}
	onHost := *rival.IngressRoute
	onHost.Host = c.Host
	onHost.Certificate = ""
	if slices.ContainsFunc(all, func(o hostClaim) bool { return o.Key() == onHost.Key() }) {
		return nil // that route is compared with the rival itself
	}
	guard := route{IngressRoute: &onHost, match: rival.match, fallback: true} // two routes may ask for the same
	guard.close()
	return []route{guard}
}
