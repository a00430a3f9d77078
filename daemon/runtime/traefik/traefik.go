// Package traefik translates Traefik's Docker labels into nodenet's own. It has no state, and asks nobody.
//
//	labels ─► routers, services, middlewares ─► samples through each router ─► routes ─► nodenet.io/… labels
//
// Rules and middlewares name few hosts and paths, and treat all requests between them alike. So one sample for each
// such place shows which router Traefik would choose there, and what it would do.
//
// A router that nodenet cannot honour still takes part. Where it wins, the route is closed, and no broader route gets
// the requests that it was meant to protect.
package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/ingress"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Result is what Traefik's labels declare.
type Result struct {
	// Labels are nodenet's labels for the same, by the ID of the container that gets them.
	Labels  map[string]map[string]string
	Routers []api.TraefikRouter
	domains domains
}

type translation struct {
	mapping  *spec.TraefikLabels
	types    map[string]middlewareType
	objects  map[objectID]*object // services and middlewares
	services map[*object]*service
	validity map[string]validity // by the name of a container
	routers  []*router
	unrouted []unrouted
	probing  bool                // see request.opens
	table    map[string][]*entry // by host, broad ones first
	scenario scenario
	result   Result
}

// Translate reads the labels of all containers of one runtime, since they may refer to each other.
func Translate(mapping *spec.TraefikLabels, containers []Container) Result {
	t := &translation{mapping: mapping, types: middlewareTypes(), objects: map[objectID]*object{},
		validity: map[string]validity{},
		services: map[*object]*service{}, table: map[string][]*entry{}, result: Result{Labels: map[string]map[string]string{}}}
	containers = slices.SortedFunc(slices.Values(containers),
		func(a, b Container) int { return strings.Compare(a.Name, b.Name) })
	stopped := t.admitStopped(containers)
	containers = t.admit(slices.DeleteFunc(containers, func(c Container) bool { return c.Stopped }))
	for i := range containers {
		t.admitShared(&containers[i])
		t.read(&containers[i])
	}
	t.addMappedRouters()
	for i := range stopped {
		t.readStopped(&stopped[i])
	}
	slices.SortStableFunc(t.routers, func(a, b *router) int { return strings.Compare(a.protocol+a.name, b.protocol+b.name) })
	hosts := []string{""}
	for _, r := range t.routers {
		t.prepare(r)
		hosts = slices.Concat(hosts, r.rule.hosts, r.rule.likely)
	}
	t.resolveTCP()
	for _, r := range t.routers {
		t.checkRouter(r)
		t.noteInvalid(r)
	}
	slices.SortStableFunc(t.routers, byPriority)
	entries := t.resolveAll(unique(hosts))
	t.declare(entries)
	t.checkLogins(entries)
	t.readDomains()
	t.report()
	return t.result
}

// declare turns routes into labels. Routes with the same settings share a name.
func (t *translation) declare(entries []*entry) {
	names := map[*Container][]map[string]string{}
	for _, e := range entries {
		if e.request == nil {
			t.declareClosed(e)
			continue
		}
		e.honoured = true
		settings := spec.PrintLabels(&e.route, state.LabelIngress, spec.IngressSettings)
		if !e.route.OnlyRedirects() {
			settings[state.LabelIngressService] = e.service.ownName()
		}
		for _, c := range e.request.homes {
			if !e.route.OnlyRedirects() {
				t.declareService(c, e.service)
			}
			if declaresItself(c, e.route.Key()) {
				continue
			}
			i := slices.IndexFunc(names[c], func(o map[string]string) bool { return maps.Equal(o, settings) })
			if i < 0 {
				i, names[c] = len(names[c]), append(names[c], settings)
			}
			suffix := fmt.Sprintf(".traefik-%d", i+1)
			t.addLabels(c, settings, suffix)
			t.addItem(c, state.LabelIngress+suffix, e.route.Key())
		}
		e.report.Routes = append(e.report.Routes, e.route)
	}
}

// declareClosed also labels the containers of the broader route. That route then never exists without the closed one.
func (t *translation) declareClosed(e *entry) {
	key := e.route.Key()
	if e.route.StringPrefix {
		key += "*"
	}
	var homes []*Container
	if e.above != nil && e.above.request != nil {
		homes = slices.Clone(e.above.request.homes)
	}
	if e.router != nil {
		if homes = append(homes, attached(e.containers)...); len(homes) > 0 {
			e.report.Closed = append(e.report.Closed, key)
		}
		if e.router.err == nil && e.err != nil {
			e.report.Problem, e.report.Unused = fmt.Sprintf("route %s: %v", key, e.err), false
		}
	}
	if slices.ContainsFunc(homes, func(c *Container) bool { return declaresItself(c, e.route.Key()) }) {
		return
	}
	for _, c := range homes {
		t.addItem(c, state.LabelIngressClosed, key)
		if bare := e.route.Bare(); bare.Conditional() {
			t.addLabels(c, spec.PrintLabels(&bare, state.LabelIngress, spec.IngressSettings), "."+bare.Name)
		}
	}
}

// checkLogins reports the routes whose authentication service has an open router, but no open route. The ingress does
// not ask such a service, see forwardAuth.
func (t *translation) checkLogins(entries []*entry) {
	for _, e := range entries {
		if e.request == nil || !e.route.Authenticated() || t.mapping.Approves(e.route.ForwardAuth) {
			continue
		}
		want := e.route.ForwardAuth.Route()
		opens := func(o *entry) bool {
			return o.route.Service == want.Service && o.route.Covers(want.Path) && !o.route.Protected() &&
				(!o.route.Private || e.route.Private)
		}
		if !slices.ContainsFunc(entries, opens) {
			e.report.Problem = fmt.Sprintf("forwardauth: other routers take the requests for %s of its service: raise the "+
				"priority of that service's router, or map the middleware in traefik_labels", word.Shown(want.Path))
			e.report.Unused = false
		}
	}
}

func (t *translation) declareService(c *Container, s *service) {
	name, labels := s.ownName(), s.settings()
	network, _ := c.network()
	labels[state.LabelService], labels[state.LabelServiceNetwork] = name, network.Name
	t.addLabels(c, labels, "."+name)
}

// declaresItself reports whether a container's labels of nodenet have a route. They replace Traefik's.
func declaresItself(c *Container, key string) bool { return ingress.DeclaredBy(c.Labels, key) }

func (t *translation) addLabels(c *Container, labels map[string]string, suffix string) {
	if t.result.Labels[c.ID] == nil {
		t.result.Labels[c.ID] = map[string]string{}
	}
	for label, value := range labels {
		t.result.Labels[c.ID][label+suffix] = value
	}
}

// addItem adds to a label that is a list.
func (t *translation) addItem(c *Container, label, item string) {
	items := list(cmp.Or(t.result.Labels[c.ID][label], c.Labels[label]))
	if !slices.Contains(items, item) {
		items = append(items, item)
	}
	t.addLabels(c, map[string]string{label: strings.Join(items, ",")}, "")
}

func (t *translation) report() {
	for _, r := range t.routers {
		out := r.report
		out.Name, out.Containers, out.Needs = r.name, r.containerNames(), unique(out.Needs)
		out.Unattached = errors.Is(r.err, errUnattached) || r.err != nil && len(attached(r.containers)) == 0
		switch {
		case r.err != nil:
			out.Problem, out.Unused = r.err.Error(), false
		case out.Problem != "":
		case r.responds && !r.honoured && !t.isPlainTwin(r):
			out.Problem, out.Unused = "it gets no requests: routers with a higher priority take them", true
		case !r.responds && slices.ContainsFunc(r.rule.hosts, func(host string) bool { return t.table[host] == nil }):
			out.Problem, out.Unused = "it only redirects to HTTPS, where no router has its host name", true
		}
		t.result.Routers = append(t.result.Routers, out)
	}
	for _, u := range t.unrouted {
		used := func(name string) bool { return t.services[t.find("http", services, name)] != nil }
		if u.isOfVersion1() {
			t.containerProblem(u.Container, errors.New("the labels of Traefik 1 are not supported"))
		} else if u.err != nil || !slices.ContainsFunc(u.services, used) {
			t.containerProblem(u.Container, cmp.Or(u.err, errNoRule))
		}
	}
	slices.SortStableFunc(t.result.Routers, func(a, b api.TraefikRouter) int {
		return cmp.Or(slices.Compare(a.Containers, b.Containers), strings.Compare(a.Name, b.Name))
	})
}

func (t *translation) containerProblem(c *Container, err error) {
	if err != nil {
		t.result.Routers = append(t.result.Routers,
			api.TraefikRouter{Containers: []string{c.Name}, Problem: err.Error(), Unattached: len(c.Networks) == 0})
	}
}
