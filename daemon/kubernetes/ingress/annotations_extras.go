package ingress

import (
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// extra is an annotation by which a controller serves more than the rules of an Ingress. nodenet does not: in nginx, an
// alias also gets the protected paths that other Ingresses have for the host, which a copy of these rules would open.
type extra struct {
	key, fix string
	hosts    func(ruleHost string) []string // that it adds
	isRoot   bool                           // it adds only their path /
}

func hostAliases(s *settings, key, value string) {
	s.extras = append(s.extras, extra{key: key, hosts: func(string) []string { return mirror.ListOf(strings.ToLower(value)) },
		fix: "give each Ingress of the host a rule and a tls entry for that name"})
}

func wwwRedirect(s *settings, key, value string) {
	counterpart := func(host string) []string {
		if host == "" || strings.HasPrefix(host, "*") {
			return nil
		}
		if bare, ok := strings.CutPrefix(host, "www."); ok {
			return []string{bare}
		}
		return []string{"www." + host}
	}
	if isOneOf(value, wordsTrue...) {
		s.extras = append(s.extras, extra{key: key, hosts: counterpart,
			fix: "add a route for that name with " + ingressAdd + ", --redirect and --certificate"})
	}
}

// appRoot reads the target of a redirect from the path /. If a rule has that path, its backend gets the requests.
func appRoot(s *settings, key, value string) {
	if value != "" {
		noEffect(s, key, value)
		s.extras = append(s.extras, extra{key: key, hosts: func(host string) []string { return []string{host} },
			isRoot: true, fix: "add a rule for the path /, to a backend that redirects"})
	}
}

// reportExtras names the hosts and paths that only an annotation asks for.
func (r *routing) reportExtras(o *outcome, claims hostClaims) {
	for _, e := range o.settings.extras {
		var missing []string
		for _, x := range o.routes {
			for _, host := range e.hosts(x.Host) {
				switch {
				case r.hasRoute(host, e.isRoot, claims):
				case e.isRoot:
					missing = append(missing, host+"/")
				default:
					missing = append(missing, word.Shown(host))
				}
			}
		}
		if len(missing) == 0 {
			continue
		}
		text := "does not serve " + word.List(slices.Compact(mirror.Sorted(missing)), state.MaxNamed) +
			", because nodenet cannot apply the annotation " + e.key
		o.found.Add(mirror.Refused, text, e.fix)
	}
}

// hasRoute reports whether an Ingress or nodenet has a route for a host name, or for its path /.
func (r *routing) hasRoute(host string, forRoot bool, claims hostClaims) bool {
	serves := func(x *spec.IngressRoute) bool { return x.Host == host && (!forRoot || x.Path == "/") }
	return slices.ContainsFunc(r.own[host], serves) ||
		slices.ContainsFunc(claims[host], func(c hostClaim) bool { return serves(c.IngressRoute) })
}
