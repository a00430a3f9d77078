package traefik

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"nodenet/ingress"
	"nodenet/internal/state"
	"nodenet/spec"
)

// modelRouter is a router whose rule is a list of conditions.
type modelRouter struct {
	host, prefix, exact, except string
	entrypoint                  string
	refused                     bool
}

func (m *modelRouter) matches(host, path string) bool {
	return (m.host == "" || m.host == host) && strings.HasPrefix(path, m.prefix) && (m.exact == "" || m.exact == path) &&
		(m.except == "" || !strings.HasPrefix(path, m.except))
}

// drawRouters returns routers by falling priority, and their labels. Each names itself in a header.
func drawRouters(r *rand.Rand, entrypoints []string) (all []modelRouter, labels string) {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	paths := []string{"/a", "/a/", "/ab", "/a/b", "/a/b/", "/b"}
	labels = "[c]\n"
	for i := range 1 + r.IntN(5) {
		m := modelRouter{host: pick("", "a.test", "a.test", "b.test"), prefix: pick(append(paths, "/", "/", "/")...),
			entrypoint: pick(entrypoints...), refused: r.IntN(5) == 0}
		rule := "PathPrefix('" + m.prefix + "')"
		switch r.IntN(5) {
		case 0:
			m.prefix, m.exact = "/", m.prefix
			rule = "Path('" + m.exact + "')"
		case 1:
			m.except = pick(paths...)
			rule += " && !PathPrefix('" + m.except + "')"
		}
		if m.host != "" {
			rule += " && Host('" + m.host + "')"
		}
		labels += fmt.Sprintf("R.r%d.rule=%s\nR.r%[1]d.priority=%[3]d\nR.r%[1]d.entrypoints=%[4]s\nR.r%[1]d.middlewares=m%[1]d\n",
			i, rule, 100-i, m.entrypoint)
		if !m.refused {
			labels += fmt.Sprintf("M.m%d.headers.customrequestheaders.X-Router=%[1]d\n", i)
		}
		all = append(all, m)
	}
	return all, labels
}

// routeFor returns the route that the ingress would use; nil: there is none, or it is closed.
func routeFor(res Result, host, path string) *spec.IngressRoute {
	var routes []spec.IngressRoute
	for _, r := range res.Routers {
		routes = append(routes, r.Routes...)
	}
	for _, key := range ingress.LabelItems(res.Labels["c"][state.LabelIngressClosed]) {
		if r, err := spec.ParseIngressRoute(strings.TrimSuffix(key, "*")); err == nil {
			r.StringPrefix = strings.HasSuffix(key, "*")
			routes = append(routes, r)
		}
	}
	routes = slices.DeleteFunc(routes, func(r spec.IngressRoute) bool { return r.Host != "" && r.Host != host || !r.Covers(path) })
	if len(routes) == 0 {
		return nil
	}
	rank := func(r spec.IngressRoute) int { return 100*len(r.Host) + 2*len(r.Path) + strings.Count(r.Key(), "$") }
	if best := slices.MaxFunc(routes, func(a, b spec.IngressRoute) int { return rank(a) - rank(b) }); best.Service != "" {
		return &best
	}
	return nil
}

// A request only gets a router that Traefik would choose on its entrypoint, with the access of that entrypoint. With one
// entrypoint and no problem, it also gets it whenever Traefik has one.
func TestRoutesFollowPriorities(t *testing.T) {
	mapping := parseMapping(t)
	for seed := range uint64(450) {
		entrypoints := []string{"https", "http", "lan"}[:1+seed%3]
		routers, labels := drawRouters(rand.New(rand.NewPCG(seed, 0)), entrypoints)
		res := Translate(mapping, parseContainers(labels))
		complete := len(entrypoints) == 1 && !strings.Contains(fmt.Sprint(res.Routers), errSamePrefix.Error())
		for _, host := range []string{"a.test", "b.test", "c.test"} {
			for _, path := range strings.Fields("/ /x /a /a/ /a/x /ax /ab /ab/ /abx /ab/x /a/b /a/b/ /a/bx /a/b/x /b /b/ /bx /b/x") {
				winner := func(entrypoint, path string) int {
					return slices.IndexFunc(routers, func(m modelRouter) bool { return m.entrypoint == entrypoint && m.matches(host, path) })
				}
				route := routeFor(res, host, path)
				if route == nil {
					if i := winner("https", path); complete && i >= 0 && !routers[i].refused {
						t.Fatalf("%s%s is not served:\n%s%s", host, path, labels, strings.Join(describe(res), "\n"))
					}
					continue
				}
				i := int(route.RequestHeaders[0].Value[0] - '0')
				m := routers[i]
				// PathPrefix(`/a/`) also gets /a, if that has no router.
				slash := m.prefix == path+"/" && winner(m.entrypoint, path) < 0 && winner(m.entrypoint, path+"/x") == i
				if winner(m.entrypoint, path) != i && !slash || route.Private != (m.entrypoint == "lan" || route.Host == "") ||
					route.AllowHTTP != (m.entrypoint == "http") {
					t.Fatalf("%s%s gets router %d:\n%s%s", host, path, i, labels, strings.Join(describe(res), "\n"))
				}
			}
		}
	}
}
