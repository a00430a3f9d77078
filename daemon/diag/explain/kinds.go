package explain

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/diag/describe"
	"nodenet/daemon/diag/findings"
	"nodenet/dns"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Objects are those of commands and files; see apply.Applier.
type Objects interface {
	Explain(t *api.Trail, kind string) error
}

// Trail explains what the query names.
func (x *Explainer) Trail(ctx context.Context, q url.Values) (*api.Trail, error) {
	t, kind := &api.Trail{Target: q.Get("to")}, q.Get("kind")
	v := x.Store.Snapshot().View()
	kinds := map[string]func(context.Context, *state.View, *api.Trail) error{
		"address": x.namedAddress, "service": x.namedService, "workload": x.workload, "node": x.node,
		"network": x.network, "policy": x.policy, "route": x.route, "ingress": x.route, "lease": x.lease,
		"name": x.name,
	}
	switch {
	case t.Target == "":
		return nil, api.Invalid("explain: name an address, a workload, a service or a node")
	case kinds[kind] != nil:
		return t, kinds[kind](ctx, v, t)
	case slices.Contains(describe.ExplainKinds(), kind):
		return t, x.Objects.Explain(t, kind)
	case kind != "":
		return nil, api.Invalid("kind %q: use %s", kind, strings.Join(describe.ExplainKinds(), ", "))
	}
	unknown := x.destination(ctx, v, t, t.Target)
	if api.CodeOf(unknown) != api.CodeNotFound {
		return t, unknown
	}
	others := []string{"node", "network", "policy", "route", "lease"}
	if x.isClusterName(v, t.Target) { // a typing error does not go to other DNS servers
		others = append(others, "name")
	}
	for _, kind := range others {
		if err := kinds[kind](ctx, v, t); api.CodeOf(err) != api.CodeNotFound {
			return t, err
		}
	}
	return nil, unknown
}

func missing(kind, name, lister string) error {
	return api.Errorf(api.CodeNotFound, "no %s %s: `nodectl %s` lists them", kind, name, lister)
}

func (x *Explainer) namedAddress(ctx context.Context, v *state.View, t *api.Trail) error {
	if _, err := netip.ParseAddr(t.Target); err != nil {
		return api.Invalid("%q is not an address", t.Target)
	}
	return x.destination(ctx, v, t, t.Target)
}

func (x *Explainer) namedService(ctx context.Context, v *state.View, t *api.Trail) error {
	s := v.Service(spec.KeyOf(t.Target))
	if s == nil {
		return missing("service", t.Target, "service ls")
	}
	return x.follow(ctx, v, t, s.FullName(), netip.Addr{})
}

func (x *Explainer) workload(ctx context.Context, v *state.View, t *api.Trail) error {
	e, err := workloadCalled(v, t.Target)
	if err != nil {
		return err
	}
	return x.follow(ctx, v, t, "", e.Addrs[0])
}

// workloadCalled returns the main interface of a workload. It has an address.
func workloadCalled(v *state.View, name string) (*state.EndpointView, error) {
	if a, err := netip.ParseAddr(name); err == nil && v.WorkloadAt(a.Unmap()) != nil {
		return v.WorkloadAt(a.Unmap()), nil
	}
	found, err := spec.FindCalled(name, v.Endpoints(), (*state.EndpointView).Called)
	if err != nil {
		return nil, api.Invalid("%v", err)
	}
	if len(found) == 0 {
		return nil, missing("workload", name, "endpoints")
	}
	e := found[max(0, slices.IndexFunc(found, func(e *state.EndpointView) bool { return !e.Secondary }))]
	if len(e.Addrs) == 0 {
		return nil, api.Errorf(api.CodeNotReady, "workload %s has no address yet", name)
	}
	return e, nil
}

func (x *Explainer) policy(ctx context.Context, v *state.View, t *api.Trail) error {
	key := spec.KeyOf(t.Target)
	if !slices.ContainsFunc(v.Policies, func(p *spec.Policy) bool { return p.Key() == key }) {
		return missing("policy", t.Target, "policy ls")
	}
	all, err := x.Policies.List(ctx)
	for _, p := range all {
		if p.Key() != key {
			continue
		}
		var names []string
		for e := range v.Endpoints() {
			if !e.Secondary && p.Policy.Selects(e.Namespace, e.Labels) {
				names = append(names, e.FullName())
			}
		}
		t.Summary = fmt.Sprintf("policy %s, selected workloads: %d", p.FullName(), len(names))
		t.Steps = append(t.Steps, ok("selects", "%s", cmp.Or(some(names), "no workload")))
		for _, d := range []spec.Direction{spec.Ingress, spec.Egress} {
			switch rules, isolates := p.Rules(d); {
			case !isolates:
				t.Steps = append(t.Steps, ok(d.String(), "not limited by this policy"))
			case p.Source == spec.FromLabel:
				t.Steps = append(t.Steps, labelSteps(v, &p.Policy)...)
			case len(rules) == 0:
				t.Steps = append(t.Steps, ok(d.String(), "denied, unless another policy allows it"))
			default:
				t.Steps = append(t.Steps, ok(d.String(), "denied, unless a rule allows it; this policy has %d", len(rules)))
			}
		}
		t.Steps = append(t.Steps, blockedRoutes(v, p.FullName())...)
		for _, w := range p.Warnings {
			t.Steps = append(t.Steps, warn("policy", "`nodectl endpoints` shows labels and namespaces", "%s", w))
		}
	}
	return err
}

func (x *Explainer) route(ctx context.Context, v *state.View, t *api.Trail) error {
	key := t.Target
	if u, err := url.Parse(key); err == nil && u.Host != "" {
		tr, err := x.WebTrace(ctx, url.Values{"url": {key}})
		if err != nil {
			return err
		}
		key = tr.Route
	}
	if !slices.ContainsFunc(v.Ingress, func(r *spec.IngressRoute) bool { return r.Key() == key }) {
		return missing("route", t.Target, "ingress ls")
	}
	for _, r := range x.WebRoutes() {
		if r.Key() != key {
			continue
		}
		to := "service " + r.Service
		if r.OnlyRedirects() {
			to = r.Destination()
		}
		t.Summary = fmt.Sprintf("route %s forwards to %s", key, to)
		t.Steps = append(t.Steps, x.problems().or(ok("web route", "%s", t.Summary), key, findings.PartRoutes, partIngress)...)
		t.Steps = append(t.Steps, x.entry(ctx, &r.IngressRoute)...)
		t.Steps = append(t.Steps, x.checkUpstreams(ctx, v, &r.IngressRoute)...)
		if s := v.Service(spec.KeyOf(r.Service)); s != nil {
			return x.follow(ctx, v, t, s.FullName(), netip.Addr{})
		}
	}
	return nil
}

// entry is what this node's web entry knows of a route.
func (x *Explainer) entry(ctx context.Context, r *spec.IngressRoute) (steps []api.Check) {
	if r.Conditional() {
		return []api.Check{skip("web entry", "the route has conditions: try a URL with `nodectl ingress trace`")}
	}
	u := url.URL{Scheme: "https", Host: strings.Replace(cmp.Or(r.Host, "*.invalid"), "*", "any", 1), Path: r.Path}
	tr, err := x.WebTrace(ctx, url.Values{"url": {u.String()}})
	if err != nil {
		return []api.Check{skip("web entry", "%v", err)}
	}
	more := "`nodectl ingress trace " + u.String() + "` shows more"
	subject := "CA"
	if tr.CertificateRoute != "" {
		subject, _, _ = strings.Cut(tr.CertificateRoute, "/")
	}
	if !r.PassThrough {
		steps = x.problems().about("certificate", subject, partCertificates)
	}
	switch {
	case tr.Problem != "":
		return append(steps, warn("web entry", more, "%s", tr.Problem))
	case tr.Failure != "":
		return append(steps, warn("web entry", more, "last failure: %s", tr.Failure))
	}
	return append(steps, ok("web entry", "this node serves the route"))
}

func (x *Explainer) lease(ctx context.Context, v *state.View, t *api.Trail) error {
	for _, l := range leases.List(x.Store.Snapshot()) {
		names := []string{l.Addr.String(), l.Network + "/" + l.Addr.String(), l.MAC, l.Hostname}
		if !slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, t.Target) }) {
			continue
		}
		until := l.Expires.Go().UTC().Format(time.RFC3339)
		if l.Expires.Go().Before(x.Now()) {
			t.Steps = append(t.Steps, warn("lease", "see whether the machine runs", "of %s ended at %s", l.MAC, until))
		} else {
			t.Steps = append(t.Steps, ok("lease", "%s gave %s to %s until %s", l.Server, l.Addr, l.MAC, until))
		}
		return x.follow(ctx, v, t, "", l.Addr)
	}
	return missing("lease", t.Target, "lease ls")
}

func (x *Explainer) isClusterName(v *state.View, name string) bool {
	name = spec.PlainName(name)
	return strings.HasSuffix(name, "."+spec.PlainName(dns.ClusterZone(x.Config.Servers))) ||
		slices.ContainsFunc(v.Names, func(n spec.Name) bool { return n.Name == name })
}

func (x *Explainer) name(ctx context.Context, v *state.View, t *api.Trail) error {
	r, err := x.resolve(ctx, t.Target, netip.Addr{})
	if err != nil {
		return err
	}
	if len(r.addrs) == 0 {
		t.Summary = "a name without an address"
		t.Steps = append(t.Steps, fail("name", traceFix(t.Target), "%s has no address: %s", t.Target, r.rcode))
		return nil
	}
	if r.addrs[0].IsUnspecified() {
		return x.blockedName(ctx, t, r.addrs[0])
	}
	t.Steps = append(t.Steps, ok("name", "%s is %s", r.name, some(r.addrs)))
	return x.destination(ctx, v, t, r.addrs[0].String())
}
