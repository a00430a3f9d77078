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
	"nodenet/internal/controller"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
)

// An endpoint declares routes to its service by labels. Each directive of an ingress
// block has one:
//
//	nodenet.io/service=photos:8080
//	nodenet.io/ingress=photos.example.com/album      several are separated by commas
//	nodenet.io/ingress-strip-prefix=true

// labelled returns the routes that an endpoint's labels declare.
func labelled(namespace string, labels map[string]string) (routes []spec.IngressRoute, _ error) {
	declares := false
	for label := range labels {
		declares = declares || strings.HasPrefix(label, state.LabelIngress)
		rest, ours := strings.CutPrefix(label, state.LabelIngress)
		named := func(s spec.Setting[spec.IngressRoute]) bool { return "-"+s.Flag() == rest }
		if ours && rest != "" && !slices.ContainsFunc(spec.IngressSettings, named) {
			return nil, fmt.Errorf("label %s: there is no such setting, see `nodectl ingress add --help`", redact.LabelName(label))
		}
	}
	if !declares { // as most
		return nil, nil
	}
	if err := controller.MisspeltRestriction(labels, state.LabelIngress+"-client", state.LabelIngress+"-user",
		state.LabelIngress+"-forward-auth", state.LabelIngress+"-private"); err != nil {
		return nil, err
	}
	text, service := labels[state.LabelIngress], labels[state.LabelService]
	var with spec.IngressRoute
	for i := range spec.IngressSettings {
		setting := &spec.IngressSettings[i]
		label := state.LabelIngress + "-" + setting.Flag()
		value, ok := labels[label]
		switch {
		case !ok:
		case text == "":
			return nil, fmt.Errorf("label %s without %s=HOST/PATH: add it", label, state.LabelIngress)
		default:
			if err := setting.SetText(&with, value); err != nil {
				return nil, fmt.Errorf("label %s: %w", label, err)
			}
		}
	}
	if text == "" {
		return nil, nil
	}
	if service == "" {
		return nil, fmt.Errorf("label %s=%s: to no service, add the label %s=NAME:PORT", state.LabelIngress, text,
			state.LabelService)
	}
	for at := range strings.SplitSeq(text, ",") {
		r, err := ingress.LabelledRoute(at)
		if err != nil {
			return nil, fmt.Errorf("label %s: %w", state.LabelIngress, err)
		}
		with.Host, with.Path, with.Exact = r.Host, r.Path, r.Exact
		with.Service, with.Source = service+"."+cmp.Or(namespace, spec.DefaultNamespace), spec.FromLabel
		r = servedOrRedirected(with)
		if err := r.Validate(); err != nil {
			return nil, fmt.Errorf("labels of ingress %s: %w", r.Key(), err)
		}
		routes = append(routes, r)
	}
	if with.Redirect != "" && !slices.ContainsFunc(routes, func(r spec.IngressRoute) bool { return r.Redirect != "" }) {
		return nil, fmt.Errorf("label %s-redirect=%s: leads to the route itself: add the route that is to be redirected to %s",
			state.LabelIngress, with.Redirect, state.LabelIngress)
	}
	return routes, nil
}

// servedOrRedirected returns one of the routes that share an endpoint's labels. With a redirect, the route that it
// leads to gets the service, and the others redirect: www.example.com and example.com can then be declared together.
func servedOrRedirected(r spec.IngressRoute) spec.IngressRoute {
	if r.Redirect == "" || r.RedirectsToItself() {
		r.Redirect, r.RedirectStatus = "", 0
		return r
	}
	return spec.IngressRoute{
		Host: r.Host, Path: r.Path, Exact: r.Exact, Source: r.Source, Redirect: r.Redirect, RedirectStatus: r.RedirectStatus,
		Certificate: r.Certificate, CertificateKey: r.CertificateKey, AllowHTTP: r.AllowHTTP, Log: r.Log,
		ResponseHeaders: r.ResponseHeaders, Clients: r.Clients, Users: r.Users, RateLimit: r.RateLimit,
		Private: r.Private, Public: r.Public,
	}
}

// CheckLabels returns what is wrong with the routes that labels declare.
func CheckLabels(namespace string, labels map[string]string) error {
	_, err := labelled(namespace, labels)
	return err
}

// RunLabels keeps the routes that this node's endpoints declare by labels as its own
// records. Equal ones of several nodes are one route, which goes with the last endpoint.
func (c *Routes) RunLabels(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{Name: "ingress routes that labels declare", Do: c.declareLabels,
		Only: func(r *state.Record) bool {
			return r.ID.Owner == c.Self && (r.ID.Kind == state.KindEndpoint || r.ID.Kind == state.KindIngress)
		}})
}

func (c *Routes) declareLabels(ctx context.Context) error {
	return c.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		want := map[string]spec.IngressRoute{}
		var conflicts []string
		for _, e := range declaring(sn) {
			routes, _ := labelled(e.Namespace, e.Labels) // refused when it was attached
			for _, r := range routes {
				first, taken := want[r.Key()]
				if own, ok := state.Lookup[spec.IngressRoute](sn, state.ID{Class: state.Owner, Owner: c.Self,
					Kind: state.KindIngress, Key: r.Key()}); ok && own.Source != spec.FromLabel {
					first, taken = *own, true
				}
				if first.Source = r.Source; taken && !reflect.DeepEqual(first, r) {
					conflicts = append(conflicts, "ingress "+r.Key()+": declared differently by labels on this node, "+
						"or by them and its Nodefile: make the declarations agree")
				}
				if !taken || state.Openness(&r) < state.Openness(&first) {
					want[r.Key()] = r
				}
			}
		}
		slices.Sort(conflicts)
		c.conflicts.Store(new(slices.Compact(conflicts)))
		return controller.LabelOps(sn, c.Self, state.KindIngress, want, func(r *spec.IngressRoute) string { return r.Source })
	})
}

// declaring returns this node's endpoints whose labels count. A container on several networks has its service in the
// namespace of each, but a route has one service. The choice does not depend on the order of the interfaces, so
// replicas agree: internal networks come last, and the default namespace first.
func declaring(sn *state.Snapshot) []*state.EndpointView {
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
	return slices.DeleteFunc(all, func(e *state.EndpointView) bool {
		return slices.ContainsFunc(byWorkload[spec.AttachmentID(e.ID)], func(o *state.EndpointView) bool {
			return cmp.Or(rank(o)-rank(e), strings.Compare(o.Namespace, e.Namespace)) < 0 && maps.Equal(o.Labels, e.Labels)
		})
	})
}

// Conflicts returns the routes about which this node's own declarations disagree. It has one record for each route,
// so the View cannot show them.
func (c *Routes) Conflicts() []string {
	if list := c.conflicts.Load(); list != nil {
		return *list
	}
	return nil
}
