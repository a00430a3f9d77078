package webroutes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"nodenet/ingress"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/controller/labeltypo"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// An endpoint declares routes to its services by labels. Each directive of an ingress
// block has one:
//
//	nodenet.io/service=photos:8080
//	nodenet.io/ingress=photos.example.com/album      several are separated by commas
//	nodenet.io/ingress-strip-prefix=true
//
// Labels of further routes end in a dot and a name, and share no setting with the others:
//
//	nodenet.io/ingress.admin=photos.example.com/admin
//	nodenet.io/ingress-port.admin=9090

// labelRoute is a route that labels declare.
type labelRoute struct {
	spec.IngressRoute
	by      *state.EndpointView
	network string // over which it reaches the workload; empty: any
	// shortLogin is set if ForwardAuth was named without a namespace. It may then be in one of namespaces.
	shortLogin bool
	namespaces []string // of the workload, that of the route first
}

// labelled returns the routes that an endpoint's labels declare. After an error in any of them it returns only the
// closed ones, or a broader route would get the requests of a protected one.
func labelled(namespace string, labels map[string]string) ([]labelRoute, error) {
	closed, errClosed := closedRoutes(labels)
	open, err := openRoutes(namespace, labels)
	if err = cmp.Or(err, errClosed); err != nil {
		return closed, err
	}
	return append(closed, open...), nil
}

func openRoutes(namespace string, labels map[string]string) (routes []labelRoute, _ error) {
	var suffixes []string
	for label := range labels {
		if !strings.HasPrefix(label, state.LabelIngress) {
			continue
		}
		if _, wrong := state.MeantLabel(label); wrong {
			return nil, unknownLabel(label)
		}
		_, suffix := state.CutLabel(label)
		suffixes = append(suffixes, suffix)
	}
	if len(suffixes) == 0 { // as most
		return nil, nil
	}
	if err := labeltypo.MisspeltRestriction(labels, state.RouteRestrictions...); err != nil {
		return nil, err
	}
	slices.Sort(suffixes)
	for _, suffix := range slices.Compact(suffixes) {
		more, err := labelGroup{labels, suffix}.routes(cmp.Or(namespace, spec.DefaultNamespace))
		if err != nil {
			return nil, err
		}
		routes = append(routes, more...)
	}
	return routes, nil
}

func unknownLabel(label string) error {
	if base, _ := state.CutLabel(label); base == state.LabelIngress {
		return fmt.Errorf("label %s: write a setting after a hyphen, or name the route by a DNS label that "+
			"resembles no setting", redact.LabelName(label))
	}
	return fmt.Errorf("label %s: there is no such setting, see `nodectl ingress add --help`", redact.LabelName(label))
}

func closedRoutes(labels map[string]string) (routes []labelRoute, _ error) {
	if labels[state.LabelIngressClosed] == "" {
		return nil, nil
	}
	for _, at := range ingress.LabelItems(labels[state.LabelIngressClosed]) {
		at, partial := strings.CutSuffix(strings.TrimSpace(at), "*")
		r, err := spec.ParseIngressRoute(at)
		if err != nil {
			return nil, fmt.Errorf("label %s: %w", state.LabelIngressClosed, err)
		}
		if r.Conditional() { // its conditions are in the labels that end in its name
			if err := ingress.ReadLabelSettings(labels, "."+r.Name, &r); err != nil {
				return nil, err
			}
		}
		r = *state.ClosedRoute(&r)
		if err := r.Validate(); err != nil {
			return nil, fmt.Errorf("label %s: %w", state.LabelIngressClosed, err)
		}
		r.Source, r.StringPrefix = spec.FromLabel, partial && !r.Exact && !strings.HasSuffix(at, "/") && r.Path != "/"
		routes = append(routes, labelRoute{IngressRoute: r})
	}
	return routes, nil
}

// labelGroup are the labels that end in one suffix. Its routes share their settings.
type labelGroup struct {
	labels map[string]string
	suffix string
}

func (g labelGroup) get(label string) string { return g.labels[label+g.suffix] }

// isClosed reports whether the labels are the conditions of a closed route.
func (g labelGroup) isClosed() bool {
	return slices.ContainsFunc(ingress.LabelItems(g.labels[state.LabelIngressClosed]), func(at string) bool {
		r, err := spec.ParseIngressRoute(strings.TrimSuffix(strings.TrimSpace(at), "*"))
		return err == nil && "."+r.Name == g.suffix
	})
}

func (g labelGroup) routes(namespace string) (routes []labelRoute, _ error) {
	by, text := state.LabelIngress+g.suffix, g.get(state.LabelIngress)
	if text == "" && g.isClosed() {
		return nil, nil
	}
	if text == "" {
		for _, label := range slices.Sorted(maps.Keys(g.labels)) {
			if base, suffix := state.CutLabel(label); suffix == g.suffix && strings.HasPrefix(base, state.LabelIngress+"-") &&
				base != state.LabelIngressClosed {
				return nil, fmt.Errorf("label %s without %s=HOST/PATH: add it", label, by)
			}
		}
		return nil, nil
	}
	with := spec.IngressRoute{Source: spec.FromLabel, Named: g.suffix != ""}
	if err := ingress.ReadLabelSettings(g.labels, g.suffix, &with); err != nil {
		return nil, err
	}
	network, noService := g.setTarget(&with, namespace)
	for _, at := range ingress.LabelItems(text) {
		r, err := ingress.LabelledRoute(at)
		if err != nil {
			return nil, fmt.Errorf("label %s: %w", by, err)
		}
		with.Host, with.Path, with.Exact = r.Host, r.Path, r.Exact
		with.Name = r.Name
		if r = servedOrRedirected(with); !r.OnlyRedirects() && noService != nil {
			return nil, noService
		}
		if err := r.Validate(); err != nil {
			return nil, fmt.Errorf("labels of ingress %s: %w", r.Key(), err)
		}
		short := r.Authenticated() && hasShortLogin(g.get(state.LabelIngress+"-forward-auth"))
		routes = append(routes, labelRoute{IngressRoute: r, network: network, shortLogin: short})
	}
	if with.Redirect != "" && !slices.ContainsFunc(routes, func(r labelRoute) bool { return r.Redirect != "" }) {
		return nil, fmt.Errorf("label %s-redirect%s=%s: redirects to the route itself: "+
			"add the route that is to be redirected to %s",
			state.LabelIngress, g.suffix, with.Redirect, by)
	}
	return routes, nil
}

// setTarget gives a route its service and port, and returns its network. Images carry labels, so the service must be
// one that the workload is a backend of: by default that with the route's name, or else that without one.
func (g labelGroup) setTarget(r *spec.IngressRoute, namespace string) (network string, _ error) {
	name, suffix := g.get(state.LabelIngressService), ""
	switch {
	case name == "" && g.get(state.LabelService) != "":
		name, suffix = g.get(state.LabelService), g.suffix
	case name == "":
		if name = g.labels[state.LabelService]; name == "" {
			return "", fmt.Errorf("label %s=%s: to no service, add the label %s=NAME:PORT", state.LabelIngress+g.suffix,
				g.get(state.LabelIngress), state.LabelService)
		}
	case g.labels[state.LabelService+"."+name] == name:
		suffix = "." + name
	case g.labels[state.LabelService] != name:
		return "", fmt.Errorf("label %s=%s: the workload has no such service, add the label %s.%[2]s=PORT",
			state.LabelIngressService+g.suffix, word.Shown(name), state.LabelService)
	}
	r.Service = name + "." + namespace
	if port := g.get(state.LabelIngressPort); port != "" {
		to, err := spec.ParseIngress("/", "service:"+port)
		if err != nil {
			return "", fmt.Errorf("label %s=%s: write the number or the name of a port of the service",
				state.LabelIngressPort+g.suffix, word.Shown(port))
		}
		r.Port, r.PortName = to.Port, to.PortName
	}
	return cmp.Or(g.get(state.LabelIngressNetwork), g.labels[state.LabelServiceNetwork+suffix]), nil
}

// servedOrRedirected returns one of the routes that share an endpoint's labels. With a redirect, the route that it
// leads to gets the service, and the others redirect: www.example.com and example.com can then be declared together.
func servedOrRedirected(r spec.IngressRoute) spec.IngressRoute {
	if r.Redirect == "" || r.RedirectsToItself() {
		r.Redirect, r.RedirectStatus = "", 0
		return r
	}
	return r.ForRedirect()
}

// CheckLabels returns what is wrong with the routes that labels declare.
func CheckLabels(namespace string, labels map[string]string) error {
	_, err := labelled(namespace, labels)
	return err
}

// RunLabels keeps the routes that this node's endpoints declare by labels as its own
// records. Equal ones of several nodes are one route, which goes with the last endpoint.
func (c *Routes) RunLabels(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{Name: "ingress routes that labels declare", Do: c.declareLabels, Wake: c.wake,
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindIngress || r.ID.Owner == c.Self && r.ID.Kind == state.KindEndpoint ||
				c.pending.Load() && r.ID.Kind == state.KindService || c.keeps.Load() && r.ID.Kind == state.KindEndpoint
		}})
}

// Reloaded makes RunLabels call Approved again.
func (c *Routes) Reloaded() { reconcile.Wake(c.wake) }

func (c *Routes) declareLabels(ctx context.Context) error {
	errFile := c.logins.load(c.LoginsFile)
	c.logins.observe(c.Store.Snapshot(), c.Self, c.Now()) // before a record ends
	errFile = cmp.Or(errFile, c.logins.save(c.LoginsFile))
	c.loginsErr.Store(&errFile)
	return cmp.Or(c.Ensure(ctx, c.labelOps), errFile)
}

// labelOps returns the changes that make this node's records those that its labels declare.
func (c *Routes) labelOps(sn *state.Snapshot) []state.Op {
	want := map[string]spec.IngressRoute{}
	var conflicts []string
	var pending bool
	for _, declared := range declaredRoutes(sn) {
		own, _ := state.Lookup[spec.IngressRoute](sn, state.ID{Class: state.Owner, Owner: c.Self,
			Kind: state.KindIngress, Key: declared.Key()})
		if declared.shortLogin && !c.logins.resolve(sn, &declared, own) {
			declared = declared.closed()
		}
		r := declared.IngressRoute
		c.declarers[r.Key()] = declared.by
		if r.Service == state.ClosedService {
			r.RequestHeaders = c.logins.vouched(r.Key())
		}
		r.AuthApproved = r.Authenticated() && c.Approved != nil && c.Approved(r.ForwardAuth)
		pending = pending || r.AuthPending
		first, taken := want[r.Key()]
		if own != nil && own.Source != spec.FromLabel {
			first = *own
			taken = true
		}
		if taken && !reflect.DeepEqual(first.WithoutOrigin(), r.WithoutOrigin()) {
			conflicts = append(conflicts, "ingress "+r.Key()+": declared differently by labels on this node, "+
				"or by them and its Nodefile: make the declarations agree")
		}
		if !taken || state.Openness(&r) < state.Openness(&first) {
			want[r.Key()] = r
		}
	}
	c.keepEnded(sn, want)
	if waited := c.pending.Swap(pending); pending && !waited {
		reconcile.Wake(c.wake) // the service may have appeared since the snapshot
	}
	slices.Sort(conflicts)
	c.conflicts.Store(new(slices.Compact(conflicts)))
	return controller.LabelOps(sn, c.Self, state.KindIngress, want, func(r *spec.IngressRoute) string { return r.Source })
}

// closed returns the route as one that refuses all its requests.
func (r *labelRoute) closed() labelRoute {
	closed := state.ClosedRoute(&r.IngressRoute)
	closed.StringPrefix = r.StringPrefix
	return labelRoute{IngressRoute: *closed, by: r.by}
}

// declaredRoutes returns the routes of this node's workloads. A container on several networks has its service in the
// namespace of each, but a route has one service. Unless a label names the network, the choice does not depend on the
// order of the interfaces, so replicas agree: internal networks come last, and the default namespace first.
func declaredRoutes(sn *state.Snapshot) (routes []labelRoute) {
	rank := func(e *state.EndpointView) int {
		switch nw := sn.View().Network(e.Network); {
		case nw != nil && nw.Internal:
			return 2
		case e.Namespace != spec.DefaultNamespace:
			return 1
		}
		return 0
	}
	all, byWorkload := sn.OwnEndpoints(state.WithOwnLabels), map[string][]*state.EndpointView{}
	for _, e := range all {
		byWorkload[spec.AttachmentID(e.ID)] = append(byWorkload[spec.AttachmentID(e.ID)], e)
	}
	for _, e := range all {
		interfaces := byWorkload[spec.AttachmentID(e.ID)]
		preferred := !slices.ContainsFunc(interfaces, func(o *state.EndpointView) bool {
			return cmp.Or(rank(o)-rank(e), strings.Compare(o.Namespace, e.Namespace)) < 0 && maps.Equal(o.Labels, e.Labels)
		})
		list, _ := labelled(e.Namespace, e.Labels) // refused when it was attached
		for _, r := range list {
			r.by = e
			on := func(o *state.EndpointView) bool { return o.Network == r.network }
			switch {
			case on(e), r.network == "" && preferred:
				r.namespaces = namespacesOf(e, interfaces)
				routes = append(routes, r)
			case preferred && !slices.ContainsFunc(interfaces, on):
				routes = append(routes, r.closed())
			}
		}
	}
	return routes
}

// namespacesOf returns the namespace of an endpoint, and then those of all its workload's interfaces by name.
func namespacesOf(e *state.EndpointView, interfaces []*state.EndpointView) []string {
	namespaces := []string{cmp.Or(e.Namespace, spec.DefaultNamespace)}
	for _, i := range interfaces {
		namespaces = append(namespaces, cmp.Or(i.Namespace, spec.DefaultNamespace))
	}
	slices.Sort(namespaces[1:])
	return namespaces
}

// Conflicts returns the routes about which this node's own declarations disagree. It has one record for each route,
// so the View cannot show them.
func (c *Routes) Conflicts() []string {
	if list := c.conflicts.Load(); list != nil {
		return *list
	}
	return nil
}
