// Package ingress translates the Ingresses of Kubernetes, with the annotations of other controllers, into routes.
package ingress

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Router turns Ingresses into routes. It is not safe for concurrent use.
type Router struct {
	*mirror.Caches
	outbox         *mirror.Outbox
	Served         map[string]bool // the Ingresses of nodenet's classes, as of the last sync
	secretsChecked map[*kubeapi.Secret]checkedSecret
	uncertified    []string // the host names without a Secret that is valid for them, sorted
}

// NewRouter returns a router that writes the statuses of Ingresses to an outbox.
func NewRouter(c *mirror.Caches, o *mirror.Outbox) *Router { return &Router{Caches: c, outbox: o} }

// routing collects the routes of all Ingresses.
type routing struct {
	*Router
	sn      *state.Snapshot
	view    *state.View
	own     state.OwnRoutes
	routes  map[string]route            // by key
	from    map[string]*kubeapi.Ingress // by the key of a route
	hosts   map[string]*kubeapi.Ingress // whose certificate a host name has
	covered map[string]bool             // by host name: that certificate is valid for it
	sites   map[string]site             // by host name
	users   map[string]hostUser         // by host name
	checked map[*kubeapi.Secret]checkedSecret
}

// outcome is what a pass makes of an Ingress of nodenet's classes.
type outcome struct {
	*kubeapi.Ingress
	settings *settings
	routes   []route // including those that give way to others
	found    *mirror.Problems
}

// Sync adds the routes of all Ingresses to a draft. It returns their certificates and keys, by the name of the copy.
func (w *Router) Sync(d *mirror.Draft) map[string][]byte {
	v := d.Snapshot.View()
	r := routing{Router: w, sn: d.Snapshot, view: v, own: state.OwnRoutesOf(v.Ingress), routes: map[string]route{},
		from: map[string]*kubeapi.Ingress{}, hosts: map[string]*kubeapi.Ingress{},
		checked: map[*kubeapi.Secret]checkedSecret{}, users: map[string]hostUser{}, covered: map[string]bool{}}
	public, private := mirror.StatusOf(ingressAddrs(d.Snapshot)), mirror.StatusOf(privateIngressAddrs(d.Snapshot))
	served := map[string]bool{}
	var outcomes []*outcome
	oldestFirst := func(a, b *kubeapi.Ingress) int { return mirror.ByAge(&a.Meta, &b.Meta) }
	for _, ing := range slices.SortedFunc(maps.Values(w.Ingresses.Objects), oldestFirst) {
		class := w.ClassOf(ing)
		if class != nil {
			served[ing.Key()] = true
			outcomes = append(outcomes, &outcome{Ingress: ing, settings: settingsOf(ing, class), found: new(mirror.Problems)})
		} else {
			d.Report(kubeapi.Ingresses.Reference(&ing.Meta), nil)
		}
		switch {
		case isPrivate(class):
			w.setIngressStatus(ing, private)
		case class != nil:
			w.setIngressStatus(ing, public)
		case w.Served[ing.Key()]:
			w.setIngressStatus(ing, kubeapi.Status{})
		}
	}
	r.merge(outcomes)
	claims := claimsOf(outcomes)
	for _, o := range outcomes {
		r.adviseOnClosed(o, claims)
		r.reportExtras(o, claims)
		d.Report(kubeapi.Ingresses.Reference(&o.Meta), *o.found)
	}
	w.Served = served
	w.secretsChecked = r.checked
	want := map[string]*spec.IngressRoute{}
	for key, x := range r.routes {
		want[key] = x.IngressRoute
	}
	mirror.SetAll(d, state.KindIngress, want)
	mirror.SetAll[state.IngressRules](d, state.KindIngressRules, nil) // each consent has taken effect
	mirror.ForgetProblems(d, kubeapi.Ingresses.Kind, w.Ingresses.Objects)
	return r.keysInUse()
}

// merge translates the Ingresses, the oldest first, and settles what each means for the others.
func (r *routing) merge(outcomes []*outcome) {
	r.sites = sitesOf(outcomes)
	for _, o := range outcomes {
		o.routes = r.routesInForce(o)
	}
	keepProtections(outcomes)
	applyPriorities(outcomes)
	for _, o := range outcomes {
		r.add(o.Ingress, o.routes, o.found)
	}
	r.endServerBlocks()
	if r.LacksSecrets() {
		r.keepCertificates(outcomes)
	} else {
		r.addDefaultCertificates(outcomes)
	}
}

// translate returns the routes of an Ingress with some settings.
func (r *routing) translate(ing *kubeapi.Ingress, s *settings) *translation {
	t := &translation{Ingress: ing, settings: s, sites: r.sites, services: r.Services.Objects, found: new(mirror.Problems)}
	t.certificate = func(secret string) string { return r.certificate(ing, secret, t.found) }
	t.list = t.routes()
	return t
}

// add adds the routes of an Ingress that is younger than all before it.
func (r *routing) add(ing *kubeapi.Ingress, routes []route, found *mirror.Problems) {
	for _, x := range routes {
		key := x.Key()
		if r.replacement(x) != nil {
			continue
		}
		if own := r.own.TakenBy(x.IngressRoute); own != nil {
			found.Add(mirror.Refused, fmt.Sprintf("has no route for %s, because nodenet has the route %s", key, own.Key()),
				"choose another host name, or add the path with `nodectl ingress add`")
			continue
		}
		if old, taken := r.routes[key]; taken && !x.guard && (x.fallback || !old.fallback) {
			if other := r.from[key]; other != ing && !x.fallback {
				found.Add(mirror.Refused, fmt.Sprintf("has no route for %s, because the Ingress %s has it", key, other.Key()),
					"give one of the two another host name or path")
			}
			continue
		}
		if err := r.shareHost(ing, x); err != nil {
			found.Add(mirror.Refused, fmt.Sprintf("has no route for %s, because %v", key, err),
				"give one of the two another host name")
			continue
		}
		r.checkBackend(x.IngressRoute, found)
		r.shareCertificate(ing, x.IngressRoute, found)
		r.routes[key] = x
		r.from[key] = ing
	}
}

func (r *routing) checkBackend(x *spec.IngressRoute, found *mirror.Problems) {
	if x.Service == state.ClosedService {
		return
	}
	key := spec.KeyOf(x.Service)
	if r.Services.Objects[key] == nil {
		found.Add(mirror.Notice, "routes to the Service "+key+", which does not exist", "create it")
	} else if s := r.view.Service(key); s != nil && s.Source == spec.FromKubernetes {
		if _, ok := s.TargetOf(x); !ok || s.External != "" {
			found.Add(mirror.Notice, "routes to "+x.To()+", which is no TCP port of a Service with endpoints", "correct the backend")
		}
		r.checkPolicies(x, s, found)
	}
}

// ClosesRoute reports whether a problem of an Ingress keeps clients out that its controller has served.
func ClosesRoute(problem state.ObjectProblem) bool {
	begins := func(text string) bool { return strings.HasPrefix(problem.Text, text) }
	if problem.Code == mirror.Refused.Name {
		return !begins(textInvalidSecret) && !begins(textExpiredSecret)
	}
	return slices.ContainsFunc([]string{textOnlyTrusted, textForeignProtection, textLeaves, textNoCertificate}, begins)
}
